package sim

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/access/tlsfiles"
)

const week = 7 * 24 * time.Hour

// issue writes a certificate for a week, of which some time is left, and returns its file.
func (w *world) issue(name string, left time.Duration) string {
	ca, err := tlsfiles.NewCA("ca", time.Now().Add(2*week))
	w.must(err)
	cert, key, err := ca.Issue(name, []string{name}, time.Now().Add(left-week), time.Now().Add(left))
	w.must(err)
	file := filepath.Join(w.dir, name+".pem")
	w.must(os.WriteFile(file, append(cert, key...), 0o600))
	return file
}

func TestSimNoticeOfExpiryIsAQuarterOfTheLifetime(t *testing.T) {
	simulateStart(t, shape{level: eventual, controllers: 2}, func(w *world) {
		file := w.issue("short", week/4+time.Minute)
		w.tune = func(c *controller.Config) { c.TLS.Cert = file }
		w.start(w.machines...)
		w.awaitHealthy()
		if early := w.warningsWith(""); len(early) > 0 {
			w.t.Errorf("before the last quarter: %v", early)
		}
		time.Sleep(time.Minute)
		if len(w.warningsWith("short.pem expires on")) != 1 {
			w.t.Error("no warning in the last quarter")
		}
	})
}
