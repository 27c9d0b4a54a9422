package health

import (
	"slices"
	"strings"
)

// Trouble is a problem that only the controller which has it can see.
type Trouble struct {
	Controller string `json:"controller"`
	Kind       string `json:"kind"`
	Detail     string `json:"detail"`
}

// The kinds of troubles, and their details.
const (
	backendDown   = "backend_down"    // the address of the server
	fillBlocked   = "fill_blocked"    // the reason
	otherCluster  = "other_cluster"   // the name and the address of a controller of it
	mismatch      = "settings_differ" // which ones, and what to do
	diskSlow      = "disk_slow"       // how long a write takes
	writesRefused = "writes_refused"  // the reason
	full          = "full"            // the name of a keyspace without eviction
	backfilling   = "backfilling"     // the peer that sends the values; this ends by itself, and is no problem
	diverged      = "refused_changes" // their number
	commandsFail  = "commands_fail"   // their number in the last seconds
)

// String formats t as the value of a statistic.
func (t Trouble) String() string {
	return strings.Join(strings.Fields(t.Controller+" "+t.Kind+" "+t.Detail), " ")
}

func parseTrouble(text string) (t Trouble) {
	t.Controller, text, _ = strings.Cut(text, " ")
	t.Kind, t.Detail, _ = strings.Cut(text, " ")
	return t
}

// OwnTroubles returns the troubles of the queried controller, which follow from its "stats attune".
func (s *State) OwnTroubles() (all []Trouble) {
	add := func(kind, detail string) {
		if detail != "" {
			all = append(all, Trouble{s.Stats["name"], kind, detail})
		}
	}
	for _, server := range s.Servers {
		if server.down() {
			add(backendDown, server.Addr)
		}
	}
	if len(all) == 0 { // otherwise that is the reason
		add(fillBlocked, s.Stats["fill_blocked"])
	}
	if s.number("fill_lacking") > 0 && s.Stats["fill_from"] != "-" {
		add(backfilling, s.Stats["fill_from"])
	}
	if s.number("refused_changes") > 0 {
		add(diverged, s.Stats["refused_changes"])
	}
	add(otherCluster, s.Stats["other_cluster"])
	add(mismatch, s.Stats["settings_differ"])
	add(diskSlow, s.Stats["disk_slow"])
	add(writesRefused, s.Stats["writes_refused"])
	for name := range strings.FieldsSeq(s.Stats["full_keyspaces"]) {
		add(full, name)
	}
	add(commandsFail, s.Stats["recently_failed"])
	return all
}

// troubled returns the controllers and the details of the troubles of a kind, sorted and each once.
func (s *State) troubled(kind string) (controllers, details []string) {
	for _, t := range slices.Concat(s.OwnTroubles(), s.Troubles) { // earlier releases have no "stats troubles"
		if t.Kind == kind {
			controllers, details = append(controllers, t.Controller), append(details, t.Detail)
		}
	}
	slices.Sort(controllers)
	slices.Sort(details)
	return slices.Compact(controllers), slices.Compact(details)
}

// diagnoseTroubles explains the troubles of all controllers.
func (s *State) diagnoseTroubles() {
	d := &s.Degraded
	if at, servers := s.troubled(backendDown); len(at) > 0 {
		d.Problems = append(d.Problems, "backend "+subject(servers, "is", "are")+" down")
		if s.lacksValues() {
			d.Data = append(d.Data, "Values cannot be read while all servers that have them are down.")
		} else {
			d.Data = append(d.Data, "Values on a backend server that is down can be read only if a peer has them.")
		}
		s.advise("When that server answers", "store-down",
			subject(at, "uses", "use")+" a server again as soon as it answers.")
	} else if at, reasons := s.troubled(fillBlocked); len(at) > 0 { // a server that is down blocks the backfills of peers, too
		for _, name := range at {
			d.Problems = append(d.Problems, "the backend of "+name+" cannot be backfilled")
		}
		d.Data = append(d.Data, "Values that such a backend loses come back only when they are read.")
		s.advise("When you remove the cause", "fill-blocked",
			"Remove the cause: "+reasons[0])
	}
	if at, strangers := s.troubled(otherCluster); len(at) > 0 {
		d.Problems = append(d.Problems, subject(strangers, "belongs", "belong")+" to another cluster")
		d.Data = append(d.Data, "Two clusters are never merged, so their clients see different values.")
		s.advise("Not by itself", "peers-refused",
			"Restart the controllers of the wrong cluster without data, and with the expect and join of the right one. If both are meant to exist, correct join.")
	}
	if at, reasons := s.troubled(mismatch); len(at) > 0 {
		d.Problems = append(d.Problems, "a controller is refused for its settings")
		s.advise("Not by itself", "peers-refused", reasons[0]+".")
	}
	if at, reasons := s.troubled(diskSlow); len(at) > 0 {
		d.Problems = append(d.Problems, subject(at, "has a slow disk", "have slow disks"))
		s.advise("When you remove the cause", "slow-commands",
			"Peers with faster disks, if there are any, lead and own keys meanwhile. Remove the cause: "+reasons[0])
	}
	if at, reasons := s.troubled(writesRefused); len(at) > 0 {
		d.Problems = append(d.Problems, subject(at, "rejects", "reject")+" writes")
		s.advise("When you remove the cause", "disk-full",
			"Remove the cause: "+reasons[0])
	}
	if at, names := s.troubled(full); len(at) > 0 {
		d.Problems = append(d.Problems, plural(len(names), "keyspace ", "keyspaces ")+subject(names, "is", "are")+" full")
		d.Data = append(d.Data, "With eviction none, writes that need more room end in SERVER_ERROR.")
		s.advise("When you make room", "no-memory",
			"Delete items, or raise memory-limit, the memory of the keyspace, or the size of its backend.")
	}
	if at, _ := s.troubled(diverged); len(at) > 0 {
		d.Problems = append(d.Problems, "committed changes did not apply at "+strings.Join(at, ", "))
		s.advise("Not by itself", "refused-changes", "That is a bug: see alert-refused-changes in docs/operations.md.")
	}
	if at, _ := s.troubled(commandsFail); len(at) > 0 && len(d.Problems) == 0 { // otherwise the cause is known
		d.Problems = append(d.Problems, "commands fail with SERVER_ERROR at "+strings.Join(at, ", "))
		s.advise("When you remove the cause", "commands-fail",
			"The errors that clients get have the reason: see docs/failures.md.")
	}
}
