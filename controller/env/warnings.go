package env

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/loss"
	"github.com/attunekv/attune/internal/status"
)

// expiryNotice is how long before the end of a certificate operators are warned.
const expiryNotice = 30 * 24 * time.Hour

// Warnings returns one for each file whose certificate expires soon, or has expired.
func (c *Certificates) Warnings() (all []status.Trouble) {
	expires := c.expires()
	for _, file := range slices.Sorted(maps.Keys(expires)) {
		date := expires[file].UTC().Format("2006-01-02 15:04 MST")
		switch left := time.Until(expires[file]); {
		case left < 0:
			all = append(all, status.Trouble{Kind: status.CertificateExpired, Detail: fmt.Sprintf("the certificate %s has expired on %s", file, date)})
		case left < expiryNotice:
			all = append(all, status.Trouble{Kind: status.CertificateExpires, Detail: fmt.Sprintf("the certificate %s expires on %s: replace the file", file, date)})
		}
	}
	return all
}

// expires returns the end of validity for each open file.
func (c *Certificates) expires() map[string]time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make(map[string]time.Time)
	for _, f := range c.open {
		maps.Copy(all, f.Expires())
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
