// Package status has the types in which a controller describes itself and its cluster. Package controller/describe
// fills them, package health judges them, and everything else prints them: see docs/design/admin.md.
//
//	status.go     a controller, the sections that a caller can ask for, and a cluster
//	summary.go    the section for operators; members.go and engines.go: parts of it
//	room.go       memory and backends, and the inventory before a change
//	report.go     the replicas of a controller, for the planner of shards
//	history.go    samples and events, for the web page
//	placement.go  where the shards of a cluster are; change.go: what a change of them costs
//	applications.go  what proxies have reported
//	numbers.go    numbers with a unit, and numbers that may be unknown
//	stats.go      prints the statistics; decode.go: reads what another process has sent
//
// The names in the tags json and stat are released interfaces.
package status

import "time"

// Sections is a set of the sections of a [Controller]. Peers exchange the numbers.
type Sections uint

// The sections. WithOffers and WithRooms wait for no lock of the shards, and only WithInventory and WithMemory read keys.
const (
	WithSummary Sections = 1 << iota
	WithHistory
	WithTroubles
	WithRooms
	WithOffers
	WithReport
	WithInventory
	WithTraits
	WithSurplus // adds [Member.Surplus] to the summary, for which the controller may ping its peers
	WithProxies
	WithMemory // waits for up to a second for a pass over the items
)

// Request asks a controller for its status.
type Request struct {
	Sections Sections `json:"sections"`
	Copying  Copying  `json:"copying,omitzero"` // for the inventory
	// Namespaces are the names for WithMemory.
	Namespaces []string `json:"namespaces,omitzero"`
}

// Wants reports whether q asks for one of some sections.
func (q Request) Wants(some Sections) bool { return q.Sections&some != 0 }

// Controller is the status of a controller at the time of a request. A section is nil if it was not requested, or if the
// controller does not have it.
type Controller struct {
	Summary   *Summary   `json:"summary,omitzero"`
	History   *History   `json:"history,omitzero"`
	Troubles  []Trouble  `json:"troubles,omitzero"`
	Rooms     []Room     `json:"rooms,omitzero"`     // the first is the memory
	Offers    Offers     `json:"offers,omitzero"`    // only with a map of shards
	Report    *Report    `json:"report,omitzero"`    // likewise
	Inventory *Inventory `json:"inventory,omitzero"` // only after the start
	Traits    *Traits    `json:"traits,omitzero"`    // likewise

	Proxies []Reported       `json:"proxies,omitzero"`
	Memory  *NamespaceMemory `json:"memory,omitzero"`
}

// Traits are the facts about a controller that matter only in comparison with its peers. They are not passed on to
// clients, which could test guesses of the users against the digest.
type Traits struct {
	QuorumRoundTrip time.Duration `json:"quorum_round_trip,omitempty"` // see [Summary.QuorumRoundTrip]
	Users           string        `json:"users,omitempty"`             // a digest of their names and rights; empty without auth-file
}

// Cluster is what one controller knows of its cluster after asking its peers. A silent peer adds nothing to it.
type Cluster struct {
	Own      Summary   `json:"own"`
	Troubles []Trouble `json:"troubles"`
	Rooms    []Room    `json:"rooms"`
	Shards   *Shards   `json:"shards,omitempty"` // nil without a map of shards
	// LongestLog names the live controller that knows the most writes, if a cluster with one shard has lost its quorum.
	// It is empty if that is not known.
	LongestLog string `json:"longest_log,omitempty"`
}

// Survey is a Cluster with the responses from which it was made.
type Survey struct {
	Cluster
	Placement *Placement // nil without a map of shards
	Responses []Response // one for each member, sorted by name
}

// Response is the status of a member, or the reason why it is unknown.
type Response struct {
	Name string
	Controller
	Err error
}

// Trouble is a problem of one controller. Most are visible only to that controller.
type Trouble struct {
	Controller string      `json:"controller"`
	Kind       TroubleKind `json:"kind"`
	Detail     string      `json:"detail"`
	Lines      []string    `json:"lines,omitempty"` // the settings that end it
}

// TroubleKind says what a [Trouble] is.
type TroubleKind string

// The kinds of troubles, and their details.
const (
	BackendDown    TroubleKind = "backend_down"    // the address of the server
	FillBlocked    TroubleKind = "fill_blocked"    // the reason
	OtherCluster   TroubleKind = "other_cluster"   // the name and the address of a controller of it
	SettingsDiffer TroubleKind = "settings_differ" // which ones, and what to do
	DiskSlow       TroubleKind = "disk_slow"       // how long a write takes
	WritesRefused  TroubleKind = "writes_refused"  // the reason
	KeyspaceFull   TroubleKind = "full"            // the name of a keyspace without eviction
	Backfilling    TroubleKind = "backfilling"     // the peer that sends the values; this ends by itself, and is no problem
	FarBehind      TroubleKind = "far_behind"      // the name of this controller, or of one that it leads
	Diverged       TroubleKind = "refused_changes" // their number
	CommandsFail   TroubleKind = "commands_fail"   // their number in the last seconds

	// The details of these are sentences.
	CertificateExpired TroubleKind = "certificate_expired"
	CertificateExpires TroubleKind = "certificate_expires" // this and the following are only warnings
	SettingsOutdated   TroubleKind = "settings_outdated"
	RecentLoss         TroubleKind = "recent_loss"
	WrongClock         TroubleKind = "wrong_clock"
	FarLeader          TroubleKind = "far_leader"
	LoginsFail         TroubleKind = "logins_fail"
	ApplicationFails   TroubleKind = "application_fails"
)
