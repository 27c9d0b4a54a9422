package verify

import (
	"slices"
	"strconv"
	"strings"
)

// Each shard issues versions of its own, and orders only its own keys. So if an operator divides a keyspace during a run, two
// writes may rightly have the same version, and its history must be judged like that of several shards.

const dividedNote = "a keyspace got more shards during the run, so no order between keys of its different shards was checked"

// division is how a controller divides the keys into shards.
type division struct {
	shards map[string]int // by the prefix of a keyspace
	// unlisted counts the new shards of a change in pieces. The controller does not tell their keyspace.
	unlisted int
}

// divisionIn returns the division that the response to stats attune describes.
func divisionIn(all map[string]string) division {
	total, _ := strconv.Atoi(all["shards"])
	specs := keyspacesIn(all)
	if len(specs) == 0 {
		return division{shards: map[string]int{"": total}}
	}
	d := division{shards: make(map[string]int), unlisted: total}
	for _, spec := range specs {
		prefix, options, _ := strings.Cut(spec, " ")
		if prefix == `""` {
			prefix = ""
		}
		d.shards[prefix] = shardsWith(options)
		d.unlisted -= d.shards[prefix]
	}
	return d
}

// shardsWith returns the number of shards of a keyspace with some options. Each server of client-hashing has equally many.
func shardsWith(options string) int {
	shards, servers := 1, 1
	for option := range strings.FieldsSeq(options) {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "shards":
			shards, _ = strconv.Atoi(value)
		case "client-hashing":
			list, _, _ := strings.Cut(value, "?")
			servers += strings.Count(list, ",")
		}
	}
	return (shards + servers - 1) / servers * servers
}

// shardsOf returns the number of shards of the keyspace that has the keys with a prefix.
func (d division) shardsOf(prefix string) int {
	for n := len(prefix); n > 0; n-- {
		if shards, listed := d.shards[prefix[:n]]; listed {
			return shards
		}
	}
	return d.shards[""]
}

// divisions are those of the controllers that respond.
type divisions []division

func (r *run) divisions() (all divisions) {
	for _, t := range r.Targets {
		if response, err := stats(t, "attune"); err == nil {
			all = append(all, divisionIn(response))
		}
	}
	return all
}

// divide reports whether the keys with a prefix may be in more shards than they were before.
func (all divisions) divide(prefix string, before divisions) bool {
	had := 1
	for _, d := range before {
		had = max(had, d.shardsOf(prefix))
	}
	return slices.ContainsFunc(all, func(d division) bool { return d.shardsOf(prefix)+d.unlisted > had })
}

// noteDivision makes those workloads count as sharded whose keyspace has more shards now than before the run. It reports
// whether that has changed one.
func (r *run) noteDivision(before divisions) (divided bool) {
	now := r.divisions()
	for _, j := range r.jobs {
		if !j.space.Sharded && now.divide(j.space.Prefix+r.prefix, before) {
			j.space.Sharded, divided = true, true
		}
	}
	return divided
}
