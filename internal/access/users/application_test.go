package users

import (
	"errors"
	"strings"
	"testing"
	"time"
)

var (
	firstKey  = "applications " + strings.Repeat("1", minKeyChars) + "\n"
	secondKey = "applications " + strings.Repeat("2", minKeyChars) + "\n"
	noon      = time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC)
)

func issue(t testing.TB, u *Users, name string, now time.Time) Issued {
	t.Helper()
	issued, err := u.Issue(name, now)
	if err != nil {
		t.Fatal(err)
	}
	return issued
}

func (i Issued) logIn(u *Users) *User { return u.Slow([]byte(i.User), []byte(i.Password)) }

func replaceFile(t *testing.T, u *Users, text string) {
	t.Helper()
	if err := u.load(text); err != nil {
		t.Fatal(err)
	}
}

// Installed files hold passwords, so their form must never change.
func TestPasswordOfAnApplicationIsStable(t *testing.T) {
	u, _ := open(t, firstKey)
	want := Issued{"app/shop", "20270108T120000.000Z-1d94dcad009527437f2ab09078a928b4", "revoke shop 20270108T120000.000Z", "revoke shop 20270108T120000.001Z"}
	if got := issue(t, u, "shop", noon); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestPasswordOpensOnlyItsApplication(t *testing.T) {
	u, _ := open(t, firstKey+hashed(t, "ops", "secret", ""))
	password := issue(t, u, "shop", noon).Password
	for name, valid := range map[string]bool{"app/shop": true, "app/shop@realm": true, "app/blog": false, "app/Shop": false, "app/shop:": false, "shop": false, "ops": false} {
		user := u.Slow([]byte(name), []byte(password))
		if (user != nil) != valid {
			t.Errorf("%s logs in as %+v", name, user)
		}
		if user != nil && (user.Namespace != "shop:" || !user.MayUse([]byte("shop:k")) || user.MayUse([]byte("shops:k"))) {
			t.Errorf("%s has the rights %+v", name, user)
		}
	}
	other, _ := open(t, secondKey)
	for _, wrong := range []string{"", password[:len(password)-1], password + "0", strings.Replace(password, "2027", "2028", 1), issue(t, other, "shop", noon).Password} {
		if u.Slow([]byte("app/shop"), []byte(wrong)) != nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}

func TestRevocationEndsOlderLogins(t *testing.T) {
	u, _ := open(t, firstKey)
	old, blog, current := issue(t, u, "shop", noon), issue(t, u, "blog", noon), issue(t, u, "shop", noon.Add(time.Hour))
	connected := old.logIn(u)
	replaceFile(t, u, firstKey+current.RevokeOlder+"\n"+old.RevokeOlder)
	if old.logIn(u) != nil || u.Now(connected) != nil || current.logIn(u) == nil || blog.logIn(u) == nil {
		t.Error("a rotation does not end exactly the older login")
	}
	replaceFile(t, u, firstKey+current.RevokeAll)
	byLateClock := issue(t, u, "shop", noon)
	if current.logIn(u) != nil || byLateClock.logIn(u) == nil {
		t.Error("a revocation does not end exactly the logins before it")
	}
	replaceFile(t, u, firstKey+issue(t, u, "shop", noon).RevokeAll)
	if byLateClock.logIn(u) != nil {
		t.Error("a login outlasts the second revocation")
	}
}

func TestFirstKeySignsAndAllVerify(t *testing.T) {
	u, _ := open(t, firstKey)
	old := issue(t, u, "shop", noon)
	connected, digest := old.logIn(u), u.Digest()
	replaceFile(t, u, secondKey+firstKey)
	current := issue(t, u, "shop", noon)
	if u.Now(connected) == nil || u.Digest() == digest {
		t.Error("a further key ends a login, or does not change the digest")
	}
	replaceFile(t, u, secondKey)
	if u.Now(connected) != nil || old.logIn(u) != nil || current.logIn(u) == nil {
		t.Error("the removal of a key does not end exactly its logins")
	}
}

func TestApplicationWithoutAKeyIsKnownAndRejected(t *testing.T) {
	u, _ := open(t, "ops:secret\n")
	_, err := u.Issue("shop", noon)
	if !errors.Is(err, ErrNoKey) || u.Known([]byte("app/shop")) != "app/shop" || u.Slow([]byte("app/shop"), []byte(grant{to: "shop:"}.password())) != nil {
		t.Errorf("Issue returns %v", err)
	}
}

func TestUsersOfTheFileKeepTheirNames(t *testing.T) {
	signer, _ := open(t, firstKey)
	u, _ := open(t, firstKey+"app/shop:secret\nrevoke : secret\napplications:secret\n")
	for name, password := range map[string]string{"app/shop": "secret", "revoke": " secret", "applications": "secret"} {
		if user := u.Slow([]byte(name), []byte(password)); user == nil || user.Namespace != "" {
			t.Errorf("%s logs in as %+v", name, user)
		}
	}
	if _, err := u.Issue("shop", noon); err == nil || issue(t, signer, "shop", noon).logIn(u) != nil {
		t.Error("an application shares the name of a user")
	}
}

func TestInvalidLinesForApplicationsAreRefused(t *testing.T) {
	u, _ := open(t, KeyLine())
	for _, line := range []string{
		"applications", "applications short", "applications a:" + strings.Repeat("k", 40), "revoke shop", "revoke shop 18:25:00", "revoke shop 20270108",
		"revoke a/b 20270108T120000.000Z", "revoke shop 20270108T120000.000Z # why: it has leaked",
	} {
		if u.load("ops:secret\n"+line) == nil {
			t.Errorf("%q is accepted", line)
		}
	}
}

func FuzzLoginOfAnApplication(f *testing.F) {
	u, _ := open(f, firstKey)
	valid := issue(f, u, "shop", noon)
	f.Add(valid.User, valid.Password, valid.RevokeAll)
	f.Fuzz(func(t *testing.T, name, password, line string) {
		if user := u.Application([]byte(name), []byte(password)); user != nil && (user.Name != valid.User || password != valid.Password) {
			t.Errorf("%q logs in with %q", name, password)
		}
		if concernsApplications(words(line)) && new(applications).add(line) == nil && strings.Contains(line, ":") {
			t.Errorf("%q is accepted", line)
		}
	})
}
