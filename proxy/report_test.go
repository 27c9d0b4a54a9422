package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/usage"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/upstream"
)

func logIn(userAndPassword string) string {
	return fmt.Sprintf("set auth 0 0 %d\r\n%s\r\n", len(userAndPassword), userAndPassword)
}

func TestReportsGoOnWithThePasswordThatWorks(t *testing.T) {
	for _, passwords := range [][]string{{"old", "new"}, {"new", "old"}} {
		playAlone(t, func(s *stage) {
			s.a.change(func() { s.a.reports = true })
			s.a.answer("report", protocol.ReportTaken+"\r\n")
			time.Sleep(time.Second)
			for _, password := range passwords {
				s.connect().ask(logIn("shop "+password), "STORED\r\n")
			}
			s.a.change(func() { s.a.revoked, s.a.received = "shop old", nil })
			time.Sleep(3 * usage.Every)
			s.a.change(func() {
				if !slices.ContainsFunc(s.a.received, func(line string) bool { return strings.HasPrefix(line, "report ") }) {
					t.Errorf("after logins with %q, the controller has received only %q", passwords, s.a.received)
				}
			})
		})
	}
}

func TestMeterKeepsFewPasswords(t *testing.T) {
	all := meters{byUser: make(map[string]*meter)}
	var m *meter
	for i := range 4 * maxPasswords {
		m = all.join(upstream.Login{User: "shop", Password: fmt.Sprint(i / 2)})
	}
	if len(m.passwords) != maxPasswords || m.passwords[0] != fmt.Sprint(maxPasswords) {
		t.Errorf("the meter keeps %q", m.passwords)
	}
}
