package settings

import (
	"slices"
	"strings"
	"testing"
)

func TestEditsOfATextKeepItsOtherLines(t *testing.T) {
	const ca = beginCertificate + "\nYWJj=\n"
	text := Text("#user = nobody\nMax_Conns = '7' # few\nadmin = off\n" + ca)
	if !slices.Equal(text.Keys(), []string{"max-conns", "admin"}) || text.Value("max-conns") != "7" || text.Value("user") != "" || text.Certificates() != ca {
		t.Errorf("the keys are %q, and max-conns is %q", text.Keys(), text.Value("max-conns"))
	}
	if got := text.With("user", "a").With("max-conns", "8").WithLine("admin", ""); got != "#user = nobody\nmax-conns = 8\nuser = a\n"+ca {
		t.Errorf("the text is %q", got)
	}
}

func FuzzEditOfAText(f *testing.F) {
	f.Add("join = a # b\r\n; c\n" + beginCertificate)
	f.Add("expect=1")
	f.Fuzz(func(t *testing.T, raw string) {
		text := Text(raw)
		edited := text.With("join", "x")
		if edited.Value("join") != "x" || edited.Line("expect") != text.Line("expect") || !strings.HasSuffix(string(edited), text.Certificates()) {
			t.Errorf("%q becomes %q", text, edited)
		}
	})
}
