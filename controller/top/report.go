package top

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/controller/top/curve"
)

// MaxRows is the maximum length of a list in a [Report].
const MaxRows = 100

// Report is the response to GET /top. Its lists are sorted and never nil. Rates are per second, and shares from 0 to 1.
// A hit ratio is nil without gets. Keys, prefixes and users are printable: other bytes are written as \xNN, and so is a
// backslash before an x.
type Report struct {
	Time        time.Time    `json:"time"`
	Window      float64      `json:"window_seconds"` // the time that the rates cover
	Controllers []Controller `json:"controllers"`
	Total       Total        `json:"total"`

	HottestByCommands []Key    `json:"hottest_by_commands"`
	HottestByBytes    []Key    `json:"hottest_by_bytes"`
	Largest           []Large  `json:"largest"`
	Prefixes          []Prefix `json:"prefixes"`
	Clients           []Client `json:"clients"`
	Slowest           []Slow   `json:"slowest"`

	// These describe the whole cluster, also in the report of one controller.
	Misses    Misses          `json:"misses"`
	Curve     curve.Curve     `json:"curve"`
	Keyspaces []KeyspaceCurve `json:"keyspaces"` // empty if there is only the default one
}

// Controller describes a controller that was asked for its part of a report.
type Controller struct {
	Name    string `json:"name"`
	Missing string `json:"missing,omitempty"` // why it has no part in the report; a sentence without its subject
	// Items explains, in the same form as Missing, why the controller's items are left out or not current.
	Items string `json:"items,omitempty"`
}

// Total has the figures of all keys. Items and memory count each key once, however many replicas it has.
type Total struct {
	Commands  float64  `json:"commands_per_second"`
	Bytes     float64  `json:"bytes_per_second"`
	Gets      float64  `json:"gets_per_second"`
	HitRatio  *float64 `json:"hit_ratio"`
	Evictions float64  `json:"evictions_per_second"`
	Items     int64    `json:"items"`
	Memory    int64    `json:"memory_bytes"`
}

// Load is the traffic of a key or a client. Each key of a multi-key get is a command.
type Load struct {
	Commands float64  `json:"commands_per_second"`
	Bytes    float64  `json:"bytes_per_second"` // of keys and values, in both directions
	Share    float64  `json:"share"`            // of all commands or all bytes, whichever its list is sorted by
	HitRatio *float64 `json:"hit_ratio"`
}

// Key is a hot key.
type Key struct {
	Key string `json:"key"`
	Load
	Size int `json:"value_bytes"` // the largest value size that was sampled
}

// Large is a stored item with a large value.
type Large struct {
	Key  string `json:"key"`
	Size int    `json:"value_bytes"`
}

// Prefix has the figures of the keys that begin with it, and with no longer prefix of the report.
type Prefix struct {
	Prefix         string   `json:"prefix"`
	Items          int64    `json:"items"`
	Memory         int64    `json:"memory_bytes"`
	MemoryShare    float64  `json:"memory_share"`
	Commands       float64  `json:"commands_per_second"`
	HitRatio       *float64 `json:"hit_ratio"`
	Evictions      float64  `json:"evictions_per_second"`
	MedianTTL      *int64   `json:"ttl_median_seconds"` // of the items that have one; nil if none has
	NoTTLShare     float64  `json:"no_ttl_share"`       // of its items
	NeverReadShare float64  `json:"never_read_share"`   // of its items, since their last write
}

// Client is the connections of one user from one address.
type Client struct {
	Address string `json:"address"`
	User    string `json:"user"` // empty without a login
	Load
}

// Slow describes a slow batch of commands that a client sent together. Command and Key identify the last command that
// had to wait, or the first command if none waited.
type Slow struct {
	Time       time.Time `json:"time"`
	Controller string    `json:"controller"`
	Client     string    `json:"client"`
	User       string    `json:"user"`
	Command    string    `json:"command"`
	Key        string    `json:"key"`
	Commands   int       `json:"commands"` // how many there were
	Seconds    float64   `json:"seconds"`
	Phases     []Phase   `json:"phases"` // they add up to Seconds
}

// Phase is a part of the time of a command: a [Wait], or "execute" for the rest.
type Phase struct {
	Name    string  `json:"name"`
	Seconds float64 `json:"seconds"`
}

// Misses has the rate and the causes of misses.
type Misses struct {
	Rate float64 `json:"per_second"`
	curve.Causes
}

// KeyspaceCurve has the misses and the curve of a keyspace.
type KeyspaceCurve struct {
	Keyspace string      `json:"keyspace"` // its prefix
	Misses   Misses      `json:"misses"`
	Curve    curve.Curve `json:"curve"`
}

// share returns part/whole, at most 1. It returns 0 if whole is not positive.
func share(part, whole float64) float64 {
	if whole <= 0 {
		return 0
	}
	return min(part/whole, 1)
}

func (c *counts) hitRatio() *float64 {
	if c.Gets < 0.5 { // a rounding error, if it is not 0
		return nil
	}
	return new(share(c.Hits, c.Gets))
}

// rate returns a count per second. It divides by at least 1 s, so that the first command of a window does not
// appear as a very high rate.
func (t *traffic) rate(count float64) float64 { return count / max(t.Seconds, 1) }

func (t *traffic) load(c counts, weight func(counts) float64) Load {
	return Load{t.rate(c.Commands), t.rate(c.Bytes), share(weight(c), weight(t.Total)), c.hitRatio()}
}

func (t *traffic) hottest(keys table, most int, weight func(counts) float64) []Key {
	rows := []Key{}
	for _, key := range keys.heaviest(most, weight) {
		rows = append(rows, Key{key, t.load(keys[key], weight), keys[key].Size})
	}
	return rows
}

// merge returns the report for the parts of some controllers, with up to most rows in each list.
func merge(parts []*part, most int) *Report {
	t, sizes := newTraffic(), make(map[string]int)
	var surveys []*survey
	for _, p := range parts {
		if p.Traffic != nil {
			t.add(p.Traffic)
		}
		if p.Survey != nil {
			surveys = append(surveys, p.Survey)
			for _, l := range p.Survey.Largest {
				sizes[l.Key] = max(sizes[l.Key], l.Size)
			}
		}
	}
	sample, total := mergeSurveys(surveys)
	slices.SortStableFunc(t.Slowest, slowerFirst)
	r := &Report{
		Window: t.Seconds,
		Total: Total{
			Commands: t.rate(t.Total.Commands), Bytes: t.rate(t.Total.Bytes), Gets: t.rate(t.Total.Gets), HitRatio: t.Total.hitRatio(),
			Evictions: t.rate(t.Total.Evictions), Items: total.Items, Memory: total.Memory,
		},
		HottestByCommands: t.hottest(t.ByCommands, most, byCommands),
		HottestByBytes:    t.hottest(t.ByBytes, most, byBytes),
		Largest:           largest(sizes, most),
		Prefixes:          findPrefixes(sample, total, t, most),
		Clients:           []Client{},
		Slowest:           append([]Slow{}, t.Slowest[:min(len(t.Slowest), most)]...),
	}
	for _, client := range t.Clients.heaviest(most, byCommands) {
		address, user, _ := strings.Cut(client, " ")
		r.Clients = append(r.Clients, Client{address, user, t.load(t.Clients[client], byCommands)})
	}
	return r
}

func largest(sizes map[string]int, most int) []Large {
	keys := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), strings.Compare(a, b)) })
	rows := []Large{}
	for _, key := range keys[:min(len(keys), most)] {
		rows = append(rows, Large{key, sizes[key]})
	}
	return rows
}

// addCurves adds the results of the simulator, which is on the first controller that has any.
func (r *Report) addCurves(parts []*part) {
	whole := curve.None("no curve: there were no gets yet")
	r.Keyspaces = []KeyspaceCurve{}
	missesOf := func(e *curve.Estimate) Misses { return Misses{e.GetRate * e.MissRatio, e.Causes} }
	if len(parts) == 0 {
		whole = curve.None("no curve: no controller samples")
	}
	if i := slices.IndexFunc(parts, func(p *part) bool { return len(p.Estimates) > 0 }); i >= 0 {
		all := parts[i].Estimates
		whole = curve.Combine(all, parts[i].MemoryLimit)
		for _, e := range all {
			if len(all) > 1 {
				r.Keyspaces = append(r.Keyspaces, KeyspaceCurve{printable(e.Keyspace), missesOf(&e), e.Curve})
			}
		}
	}
	r.Misses, r.Curve = missesOf(&whole), whole.Curve
}
