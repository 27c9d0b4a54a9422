package env

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/internal/report/status"
)

// expiryNotice returns how long before the end of a certificate operators are warned. Tools renew a short-lived one when
// about a third of its lifetime is left, and should not cause a warning.
func expiryNotice(v tlsfiles.Validity) time.Duration { return min(30*24*time.Hour, v.Lifetime()/4) }

// Warnings returns one for each file in use whose certificate expires soon, or has expired.
func (c *Certificates) Warnings() (all []status.Trouble) {
	validity := validityOf(c.inUse())
	for _, file := range slices.Sorted(maps.Keys(validity)) {
		date := validity[file].Until.UTC().Format("2006-01-02 15:04 MST")
		switch left := time.Until(validity[file].Until); {
		case left < 0:
			all = append(all, status.Trouble{Kind: status.CertificateExpired, Detail: fmt.Sprintf("the certificate %s has expired on %s", file, date)})
		case left < expiryNotice(validity[file]):
			all = append(all, status.Trouble{Kind: status.CertificateExpires, Detail: fmt.Sprintf("the certificate %s expires on %s: replace the file", file, date)})
		}
	}
	return all
}

// validityOf returns the validity of each file by its path. Several sets of files may have the same CA.
func validityOf(sets map[tlsfiles.Names]*tlsfiles.Files) map[string]tlsfiles.Validity {
	all := make(map[string]tlsfiles.Validity)
	for _, f := range sets {
		maps.Copy(all, f.Validity())
	}
	return all
}

// RecentLosses returns a warning for each cause of a loss that was logged in the last hour.
func (e *Env) RecentLosses() (all []status.Trouble) {
	e.losses.EachSince(time.Now().Add(-time.Hour), func(cause loss.Cause) {
		text := fmt.Sprintf("in the last hour, %s: see data_loss=%s in the log", cause.Effect(), cause)
		all = append(all, status.Trouble{Kind: status.RecentLoss, Detail: text})
	})
	return all
}
