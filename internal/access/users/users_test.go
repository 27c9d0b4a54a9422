package users

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"
)

// hashed is a line with the cheapest hash.
func hashed(t testing.TB, name, password, rest string) string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return name + ":" + string(hash) + rest + "\n"
}

func open(t testing.TB, text string) (u *Users, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	u, err := Open(path, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(u.Close)
	return u, path
}

func TestPasswords(t *testing.T) {
	u, _ := open(t, "# ours\nold:a b:c \r\n\n"+hashed(t, "new", "secret", "")+hashed(t, "new", "next", " read-only"))
	for _, c := range []struct {
		name, password string
		sure           bool // without bcrypt
		ok             bool
	}{
		{"old", "a b:c ", true, true},
		{"old", "a b:c", true, false},
		{"old", "", true, false},
		{"new", "secret", false, true},
		{"new", "secret", true, true}, // cached
		{"new", "next", false, true},
		{"new", "wrong", false, false},
		{"new", "wrong", false, false}, // not cached
		{"none", "secret", false, false},
		{"", "", true, false},
	} {
		quick, sure := u.Quick([]byte(c.name), []byte(c.password))
		if sure != c.sure || (sure && (quick != nil) != c.ok) {
			t.Errorf("Quick(%q, %q) = %v, %v; want sure %v", c.name, c.password, quick, sure, c.sure)
		}
		if user := u.Slow([]byte(c.name), []byte(c.password)); (user != nil) != c.ok || (user != nil && user.Name != c.name) {
			t.Errorf("Slow(%q, %q) = %v, want %v", c.name, c.password, user, c.ok)
		}
	}
	if next := u.Slow([]byte("new"), []byte("next")); !next.ReadOnly {
		t.Error("the second line of a user has the rights of the first one")
	}
}

// htpasswd hashes an empty password, as from a variable that is not set.
func TestEmptyPasswordIsNeverRight(t *testing.T) {
	u, _ := open(t, hashed(t, "shop", "", ""))
	for _, password := range []string{"", "\x00", strings.Repeat("\x00", 72) + "x"} {
		if u.Slow([]byte("shop"), []byte(password)) != nil {
			t.Errorf("the password %q logs in", password)
		}
	}
}

// TestRealms: clients of memcached's SASL may give a realm that the file lacks, and the other way
// round.
func TestRealms(t *testing.T) {
	u, _ := open(t, "a:1\nb@x:2\nb@y:3\nc:4\nc@x:5\n")
	for _, c := range []struct{ name, password, want string }{
		{"a", "1", "a"}, {"a@x", "1", "a"}, {"a@x", "2", ""}, {"a@x@y", "1", ""},
		{"b@x", "2", "b@x"}, {"b@x", "3", ""}, {"b", "2", "b@x"}, {"b", "3", "b@y"}, {"b@z", "2", ""}, {"b", "1", ""},
		{"c@x", "5", "c@x"}, {"c@x", "4", ""}, {"c@y", "4", "c"}, {"c", "5", ""}, {"@x", "2", ""}, {"@", "", ""},
	} {
		got := ""
		if user := u.Slow([]byte(c.name), []byte(c.password)); user != nil {
			got = user.Name
		}
		if got != c.want {
			t.Errorf("%s with password %s is %q, want %q", c.name, c.password, got, c.want)
		}
	}
	if a, b := u.Known([]byte("a@1")), u.Known([]byte("a@2")); a != "a" || b != "a" { // or failed logins would not wait
		t.Errorf("a is known as %q and %q", a, b)
	}
}

func TestAnonymous(t *testing.T) {
	u := new(Users)
	for text, want := range map[string]bool{"a:b": false, "anonymous\na:b": true, "a:b\nanonymous:c": false} {
		if err := u.load(text); err != nil || u.Anonymous() != want {
			t.Errorf("%q: %v, %v", text, u.Anonymous(), err)
		}
	}
}

func TestFileChanges(t *testing.T) {
	line := hashed(t, "a", "secret", "")
	u, path := open(t, line+"b:plain\n")
	a, b := u.Slow([]byte("a"), []byte("secret")), u.Slow([]byte("b"), []byte("plain"))
	change := func(text string) error {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return u.files.Reload()
	}
	if err := change(strings.Replace(line, "\n", " prefix=x\n", 1) + "b:changed\n"); err != nil {
		t.Fatal(err)
	}
	if _, sure := u.Quick([]byte("a"), []byte("secret")); !sure {
		t.Error("the password of a line that has the same hash was forgotten")
	}
	if now := u.Now(a); now == nil || now.MayUse([]byte("y")) || !now.MayUse([]byte("xy")) || !now.Limited() {
		t.Errorf("a may now do %+v", now)
	}
	if now := u.Now(b); now == nil || u.Slow([]byte("b"), []byte("plain")) != nil {
		t.Errorf("b is %+v, with the former password", now)
	}
	if err := change("a\n"); err == nil || u.Now(a) == nil || u.Err() == nil {
		t.Errorf("a damaged file: %v", err)
	}
	if err := change("b:changed\n"); err != nil || u.Now(a) != nil || u.Err() != nil {
		t.Errorf("a was deleted: %v, %v", err, u.Now(a))
	}
}

func TestDamagedFiles(t *testing.T) {
	hash := strings.TrimSpace(hashed(t, "a", "secret", ""))
	for text, want := range map[string]string{
		"":                                       "no user",
		"# a:b":                                  "no user",
		"a:b\nsecret":                            "line 2: want name:password",
		"a:b\nshop:":                             "line 2: the password is empty",
		"shop: \r\n":                             "line 1: the password is empty",
		"shop: read-only":                        "line 1: the password is empty",
		"shop: # set by the deployment":          "line 1: the password is empty",
		":b":                                     "line 1: want name:password",
		hash[:len(hash)-1]:                       "damaged or not supported",
		hash + "x":                               "damaged or not supported",
		hash + " readonly":                       "want read-only, prefix=TEXT, ",
		hash + " prefix=":                        "want read-only, prefix=TEXT, ",
		"a:$6$salt$secret":                       "damaged or not supported",
		"a:$argon2id$v=19$m=":                    "damaged or not supported",
		"a:{SHA}secret":                          "damaged or not supported",
		strings.Replace(hash, "$04$", "$16$", 1): "would take seconds",
		strings.Replace(hash, "$04$", "$99$", 1): "damaged",
	} {
		err := new(Users).load(text)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		} else if strings.Contains(err.Error(), "secret") || strings.Contains(err.Error(), "$") {
			t.Errorf("%q: the error shows what is in the file: %v", text, err)
		}
	}
}

func TestLine(t *testing.T) {
	line, err := Line("shop", "pass word", true, []string{"a:", "b:"})
	if err != nil {
		t.Fatal(err)
	}
	u, _ := open(t, line)
	user := u.Slow([]byte("shop"), []byte("pass word"))
	if user == nil || !user.ReadOnly || len(user.Prefixes) != 2 || !user.MayUse([]byte("b:1")) || user.MayUse([]byte("c")) {
		t.Errorf("%s is read as %+v", line, user)
	}
	for _, c := range []struct{ name, password, prefix string }{
		{"", "p", "x"}, {"a:b", "p", "x"}, {"a b", "p", "x"}, {"#a", "p", "x"}, {"a", "", "x"}, {"a", "p\nq", "x"},
		{"a", strings.Repeat("x", 73), "x"}, {"a", "p", ""}, {"a", "p", "x y"},
	} {
		if line, err := Line(c.name, c.password, false, []string{c.prefix}); err == nil {
			t.Errorf("%q: %s", c, line)
		}
	}
}

// FuzzFile: a file is rejected, or all of its users have a name and a password.
func FuzzFile(f *testing.F) {
	f.Add("a:b\nc:d e\r\n#x\n")
	f.Add(hashed(f, "a", "b", " read-only prefix=x"))
	f.Fuzz(func(t *testing.T, text string) {
		var u Users
		if u.load(text) != nil {
			if u.now.Load() != nil {
				t.Fatal("half of a file is in use")
			}
			return
		}
		for name, all := range u.now.Load().byName {
			for _, user := range all {
				if name == "" || user.Name != name || (len(user.hash) == 0 && user.sum.Load() == nil) {
					t.Fatalf("%+v", user)
				}
			}
		}
	})
}

func TestFlushScopeOnlyNarrowsAfterAChangeOfPassword(t *testing.T) {
	u, _ := open(t, "shop:old flush-prefix=a: flush-prefix=b:\n")
	earlier := u.Slow([]byte("shop"), []byte("old"))
	for options, want := range map[string]string{"": "a: b:", " read-only": "a: b:", " flush-prefix=b:1 flush-prefix=c:": "b:1"} {
		if err := u.load("shop:new" + options); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(u.Now(earlier).FlushScope, " "); got != want {
			t.Errorf("with %q the scope is %q, want %q", options, got, want)
		}
	}
}

// A login caches its password, which must not outlive the hash.
func TestReplacedHashRejectsTheOldPassword(t *testing.T) {
	u, path := open(t, hashed(t, "a", "old", ""))
	accepts := func(password string) bool { return u.Slow([]byte("a"), []byte(password)) != nil }
	if !accepts("old") {
		t.Fatal("the first password is rejected")
	}
	if err := os.WriteFile(path, []byte(hashed(t, "a", "new", "")), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := u.files.Reload(); err != nil {
		t.Fatal(err)
	}
	if accepts("old") || !accepts("new") {
		t.Error("the new password has not replaced the old one")
	}
}

func TestDigestCoversNamesAndRights(t *testing.T) {
	const shop, blog = "shop:a prefix=x: prefix=y:\n", "blog:b\n"
	usual, _ := open(t, shop+blog)
	for text, equal := range map[string]bool{
		blog + hashed(t, "shop", "other", " prefix=y: prefix=x:"): true,
		shop + blog + "blog:next\n":                               true,
		shop + "blog@host:b\n":                                    true,

		shop:                              false,
		shop + "wiki:b\n":                 false,
		shop + "blog:b read-only\n":       false,
		shop + "blog:b flush-prefix=x:\n": false,
		blog + "shop:a prefix=x:\n":       false,
		shop + blog + "anonymous\n":       false,
		shop + blog + "http\n":            false,
	} {
		if u, _ := open(t, text); (u.Digest() == usual.Digest()) != equal {
			t.Errorf("%q: want equal digests: %v", text, equal)
		}
	}
}
