package main

import (
	"strings"
	"testing"
)

func TestPasswdReadsAFileAsPasswordFileDoes(t *testing.T) {
	t.Parallel()
	saved := map[string]string{
		"mark":       "\ufeffs3cret\r\n",
		"blank":      "s3cret \n",
		"powershell": "\xff\xfes\x003\x00c\x00r\x00e\x00t\x00\r\x00\n\x00",
	}
	var users string
	for user, password := range saved {
		line, errs, code := run(t, password, "passwd", user)
		if code != 0 {
			t.Fatalf("%s: %s", user, errs)
		}
		users += line
	}
	s := startServe(t, "--auth-file", file(t, users), "--op-timeout", opTimeout)
	for user, password := range saved {
		if out, errs, _ := run(t, "", "set", "k", "v", "--server", s.addr, "--user", user, "--password-file", file(t, password)); out != "STORED\n" {
			t.Errorf("%s: %s%s", user, out, errs)
		}
	}
}

func TestAFileThatIsNoTextIsCalledSo(t *testing.T) {
	t.Parallel()
	const unmarked = "s\x003\x00\n\x00" // UTF-16 without a byte-order mark
	path := file(t, unmarked)
	for _, command := range []string{
		"passwd shop",
		"serve --check --config FILE",
		"serve --check --auth-file FILE",
		"serve --check --admin-token-file FILE",
		"serve --check --expect 3 --join 127.0.0.1:7947 --gossip-key-file FILE",
		"serve --check --listen tls:127.0.0.1:8000 --tls-cert FILE",
		"proxy --check --user shop --password-file FILE 127.0.0.1:8000",
	} {
		args := strings.Fields(command)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "FILE", path)
		}
		_, errs, code := run(t, unmarked, args...)
		namesFile := strings.Contains(errs, path) || !strings.Contains(command, "FILE")
		if code != 2 || !namesFile || !strings.Contains(errs, "it is not text") {
			t.Errorf("%s ends with %d: %s", command, code, errs)
		}
	}
}
