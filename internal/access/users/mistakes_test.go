package users

import (
	"fmt"
	"strings"
	"testing"
)

// rights describes what a user may do.
func rights(u *User) string {
	if u == nil {
		return "nothing"
	}
	return fmt.Sprint(u.ReadOnly, u.Prefixes)
}

func TestFilesAsPeopleWriteThem(t *testing.T) {
	hash := strings.TrimSpace(hashed(t, "", "secret", ""))[1:]
	for _, c := range []struct {
		text, password, rights string
		warns                  bool
	}{
		{" \t\n  # ours: all\nann:secret\n\u00a0\n", "secret", "false []", false},
		{"\tann :secret", "secret", "false []", false},
		{"ann:secret read-only", "secret", "true []", false},
		{"ann:secret\t prefix=a:  read-only # reports", "secret", "true [a:]", false},
		{"ann:two words prefix=a:", "two words", "false [a:]", true},
		{"ann:secret read-only&prefix=a:", "secret", "true [a:]", false},
		{"ann:secret readonly", "secret readonly", "false []", true},
		{"ann:secret # reports", "secret # reports", "false []", true},
		{"ann:secret ", "secret ", "false []", true},
		{"ann:read-only", "read-only", "false []", false},
		{"ann:" + hash + "\tread-only\tprefix=a:\t", "secret", "true [a:]", false},
		{"ann: " + hash + " # reports", "secret", "false []", false},
		{"ann:" + hash + " prefix=a:*", "secret", "false [a:*]", true},
	} {
		u := new(Users)
		if err := u.load(c.text); err != nil {
			t.Errorf("%q: %v", c.text, err)
			continue
		}
		if got := rights(u.Slow([]byte("ann"), []byte(c.password))); got != c.rights {
			t.Errorf("%q: ann has %s, want %s", c.text, got, c.rights)
		}
		if got := fmt.Sprint(u.Warnings()); strings.Contains(got, "line 1") != c.warns || strings.Contains(got, "secret") {
			t.Errorf("%q: warnings %s", c.text, got)
		}
	}
	u := new(Users)
	if err := u.load("a:b\n anonymous \nhttp\t# for: curl"); err != nil || !u.Anonymous() || !u.HTTP() {
		t.Errorf("lines with blanks and comments: %v", err)
	}
	if err := u.load("a:b read-only prefx=a:"); err == nil {
		t.Error("a misspelt option was accepted")
	}
}

// A connection gains rights only from the line whose password it has shown.
func TestRightsAfterChanges(t *testing.T) {
	for _, c := range []struct {
		files []string // a logs in with the password x after the first
		want  string
	}{
		{[]string{"a:x read-only\na:y", "a:y"}, "true []"},
		{[]string{"a:x prefix=p\na:y", "a:y"}, "false [p]"},
		{[]string{"a:x prefix=p", "a:y prefix=q\na:z prefix=p prefix=q"}, "false [p]"},
		{[]string{"a:x prefix=p prefix=q", "a:y prefix=pp prefix=r read-only"}, "true [pp]"},
		{[]string{"a:x prefix=p", "a:y prefix=q"}, "nothing"},
		{[]string{"a:x", "a:y read-only\na:z"}, "false []"},
		{[]string{"a:x", "a:y read-only", "a:y"}, "true []"},
		{[]string{"a:x read-only", "a:y\na:x"}, "false []"},
		{[]string{"a:x read-only\na:x", "a:x read-only\na:x\nb:y"}, "true []"},
	} {
		u := new(Users)
		var user *User
		for i, text := range c.files {
			if err := u.load(text); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				user = u.Slow([]byte("a"), []byte("x"))
			}
			user = u.Now(user)
		}
		if got := rights(user); got != c.want {
			t.Errorf("%q: %s, want %s", c.files, got, c.want)
		}
	}
}

func TestNamesInSettings(t *testing.T) {
	u, _ := open(t, "ann@corp:x\nbob:x\ncid:x\ncid@corp:x")
	for _, c := range []struct {
		name, user string
		want       bool
	}{
		{"ann", "ann@corp", true}, {"ann@corp", "ann@corp", true}, {"ann@home", "ann@corp", false}, {"an", "ann@corp", false},
		{"bob@corp", "bob", true}, {"cid", "cid@corp", true}, {"cid@corp", "cid", false},
	} {
		if got := u.Means(c.name, u.Slow([]byte(c.user), []byte("x"))); got != c.want {
			t.Errorf("%s means %s: %v", c.name, c.user, got)
		}
	}
}

func TestFlushPrefixesAsPeopleWriteThem(t *testing.T) {
	for options, want := range map[string]string{
		" flush-prefix=shop: flush-prefix=cart:": "[shop: cart:]",
		" flush-prefix=shop:&flush-prefix=cart:": "[shop: cart:]",
		" prefix=shop:&flush-prefix=shop:":       "[shop:]",
		" flush-prefix=shop:&cart:":              "a warning",
		" flush-prefix=shop:;flush-prefix=cart:": "a warning",
		" flush-prefix=shop:|cart:":              "a warning",
		" flush-prefix=shop%3A":                  "a warning",
		" ?flush-prefix=shop:":                   "a warning",
		"?flush-prefix=shop:":                    "a warning",
		" flush_prefix=shop:":                    "a warning",
	} {
		u := new(Users)
		if err := u.load("ann:secret" + options); err != nil {
			t.Fatalf("%q: %v", options, err)
		}
		have := "a warning"
		if len(u.Warnings()) == 0 {
			have = fmt.Sprint(u.Slow([]byte("ann"), []byte("secret")).FlushScope)
		}
		if have != want {
			t.Errorf("%q: %s, want %s", options, have, want)
		}
	}
	if line, err := Line("ann", "secret", false, nil, "a:", "b:"); err != nil || !strings.HasSuffix(line, " flush-prefix=a: flush-prefix=b:") {
		t.Errorf("%s, %v", line, err)
	}
}
