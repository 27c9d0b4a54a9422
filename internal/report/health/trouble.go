package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/internal/report/status"
)

// Troubles returns the problems of a controller that its peers cannot see.
func Troubles(own *status.Summary) (all []status.Trouble) {
	add := func(kind status.TroubleKind, detail string) {
		if detail != "" {
			all = append(all, status.Trouble{Controller: own.Name, Kind: kind, Detail: detail})
		}
	}
	for _, store := range own.Stores {
		if store.Down {
			add(status.BackendDown, store.Server)
		}
	}
	repairs := cmp.Or(own.Repairs, new(status.Repairs))
	if len(all) == 0 { // otherwise that is the reason
		add(status.FillBlocked, repairs.Blocked)
	}
	if repairs.Lacking > 0 {
		add(status.Backfilling, repairs.FillFrom)
	}
	if own.Raft != nil && own.Raft.Refused > 0 {
		add(status.Diverged, fmt.Sprint(own.Raft.Refused))
	}
	for _, name := range farBehind(own) {
		add(status.FarBehind, name)
	}
	add(status.OtherCluster, own.OtherCluster)
	add(status.SettingsDiffer, own.SettingsDiffer)
	add(status.DiskSlow, own.DiskSlow)
	add(status.WrongClock, wrongClock(own.ClockAhead))
	add(status.WritesRefused, own.WritesRefused)
	for _, name := range own.FullKeyspaces {
		add(status.KeyspaceFull, name)
	}
	if own.RecentlyFailed > 0 {
		add(status.CommandsFail, fmt.Sprint(own.RecentlyFailed))
	}
	return all
}

// troubled returns the controllers and the details of the troubles of a kind, sorted and each once.
func (s *judgement) troubled(kind status.TroubleKind) (controllers, details []string) {
	for _, t := range s.Troubles {
		if t.Kind == kind {
			controllers, details = append(controllers, t.Controller), append(details, t.Detail)
		}
	}
	slices.Sort(controllers)
	slices.Sort(details)
	return slices.Compact(controllers), slices.Compact(details)
}

// diagnoseTroubles explains the troubles of all controllers.
func (s *judgement) diagnoseTroubles() {
	d := &s.Degraded
	if at, details := s.troubled(status.CertificateExpired); len(at) > 0 {
		d.Problems = append(d.Problems, subject(at, "has an expired certificate", "have expired certificates"))
		d.Data = append(d.Data, "New connections that depend on such a certificate fail.")
		s.advise("When you replace the certificates", "certificate-expires",
			"Replace each such file; no restart is needed. For one, "+details[0]+".")
	}
	if at, servers := s.troubled(status.BackendDown); len(at) > 0 {
		d.Problems = append(d.Problems, "backend "+subject(servers, "is", "are")+" down")
		if s.lacksValues() {
			d.Data = append(d.Data, "Values cannot be read while all servers that have them are down.")
		} else {
			d.Data = append(d.Data, "Values on a backend server that is down can be read only if a peer has them.")
		}
		s.advise("When that server answers", "store-down",
			subject(at, "uses", "use")+" a server again as soon as it answers.")
	} else if at, reasons := s.troubled(status.FillBlocked); len(at) > 0 { // a server that is down blocks the backfills of peers, too
		for _, name := range at {
			d.Problems = append(d.Problems, "the backend of "+name+" cannot be backfilled")
		}
		d.Data = append(d.Data, "Values that such a backend loses come back only when they are read.")
		s.advise("When you remove the cause", "fill-blocked",
			"Remove the cause: "+reasons[0])
	}
	if at, strangers := s.troubled(status.OtherCluster); len(at) > 0 {
		d.Problems = append(d.Problems, subject(strangers, "belongs", "belong")+" to another cluster")
		d.Data = append(d.Data, "Two clusters are never merged, so their clients see different values.")
		s.advise("Not by itself", "peers-refused",
			"Restart the controllers of the wrong cluster without data, and with the expect and join of the right one. If both are meant to exist, correct join.")
	}
	if at, reasons := s.troubled(status.SettingsDiffer); len(at) > 0 {
		d.Problems = append(d.Problems, "a controller is refused for its settings or its release")
		s.advise("Not by itself", "peers-refused", reasons[0]+".")
	}
	if at, reasons := s.troubled(status.DiskSlow); len(at) > 0 {
		d.Problems = append(d.Problems, subject(at, "has a slow disk", "have slow disks"))
		s.advise("When you remove the cause", "slow-commands",
			"Peers with faster disks, if there are any, lead and own keys meanwhile. Remove the cause: "+reasons[0])
	}
	if at, reasons := s.troubled(status.WritesRefused); len(at) > 0 {
		d.Problems = append(d.Problems, subject(at, "rejects", "reject")+" writes")
		s.advise("When you remove the cause", "disk-full",
			"Remove the cause: "+reasons[0])
	}
	if at, names := s.troubled(status.KeyspaceFull); len(at) > 0 {
		d.Problems = append(d.Problems, plural(len(names), "keyspace ", "keyspaces ")+subject(names, "is", "are")+" full")
		d.Data = append(d.Data, "With eviction none, writes that need more room end in SERVER_ERROR.")
		s.advise("When you make room", "no-memory",
			"Delete items, or raise memory-limit, the memory of the keyspace, or the size of its backend.")
	}
	if at, _ := s.troubled(status.Diverged); len(at) > 0 {
		d.Problems = append(d.Problems, "committed changes did not apply at "+strings.Join(at, ", "))
		s.advise("Not by itself", "refused-changes", "That is a bug: see alert-refused-changes in docs/reference/alerts.md.")
	}
	s.diagnoseBehind()
	if at, _ := s.troubled(status.CommandsFail); len(at) > 0 && len(d.Problems) == 0 { // otherwise the cause is known
		d.Problems = append(d.Problems, "commands fail with SERVER_ERROR at "+strings.Join(at, ", "))
		s.advise("When you remove the cause", "commands-fail",
			"The errors that clients get have the reason: see docs/topics/failures.md.")
	}
}
