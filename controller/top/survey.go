package top

import (
	"context"
	"math"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/attunekv/attune/controller/top/sketch"
	"github.com/attunekv/attune/replica"
)

const (
	// sampledItems is the size of the sample of a survey.
	sampledItems = 6144
	// surveyRest is the pause after a survey, as a multiple of that survey's duration. So surveys take at most a
	// hundredth of the time, however large the cache is.
	surveyRest = 100
	// surveyPatience is how long a report waits for a survey, before it uses the previous one.
	surveyPatience = time.Second
	// surveyTimeout bounds a survey, and keepSurvey is how long its result is kept at least.
	surveyTimeout = 5 * time.Minute
	keepSurvey    = time.Minute
)

// survey describes the items of the replicas of one controller. It is never modified.
type survey struct {
	Time   time.Time          `json:"time"`
	Error  string             `json:"error,omitempty"` // why a shard is missing
	Shards map[int]shardTotal `json:"shards"`          // by number

	// Items is a priority sample. The weight of an item is its memory plus Mean, so that the sample represents
	// both prefixes with many items and prefixes with large items. The hash of an item serves as its random number,
	// so all replicas choose the same items.
	Items     []item  `json:"items"`
	Mean      float64 `json:"mean"`
	Threshold float64 `json:"threshold"`

	Largest []Large `json:"largest"`
}

// shardTotal counts all live items of a shard.
type shardTotal struct {
	Items  int64 `json:"items"`
	Memory int64 `json:"memory"`
}

// item is an item of the sample.
type item struct {
	Shard   int    `json:"s"`
	Hash    uint64 `json:"h"`
	Stem    string `json:"p,omitempty"` // the longest prefix of its key, printable
	Memory  int64  `json:"m"`
	TTL     int64  `json:"t,omitempty"` // seconds; 0 means no expiry
	Fetched bool   `json:"f,omitempty"` // the item was read from this replica

	namespace string // see namespaceOf; peers do not get it
}

// standsFor returns how many items a sampled item represents.
func (s *survey) standsFor(it *item) float64 { return max(1, s.Threshold/(float64(it.Memory)+s.Mean)) }

// surveyor makes the surveys of a controller, one at a time and only on request.
type surveyor struct {
	o        *Options
	requests chan chan struct{} // each is closed when last is as new as it may be
	last     atomic.Pointer[survey]
}

func newSurveyor(o *Options) *surveyor { return &surveyor{o: o, requests: make(chan chan struct{})} }

// get returns the newest survey, or nil if there is none within surveyPatience.
func (v *surveyor) get(ctx context.Context) *survey {
	ctx, cancel := context.WithTimeout(ctx, surveyPatience)
	defer cancel()
	done := make(chan struct{})
	select {
	case v.requests <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
	return v.last.Load()
}

func (v *surveyor) run(ctx context.Context) {
	var next time.Time
	var outdated <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-outdated:
			v.last.Store(nil)
		case done := <-v.requests:
			if began := time.Now(); !began.Before(next) {
				v.last.Store(v.survey(ctx))
				rest := surveyRest * time.Since(began)
				next, outdated = time.Now().Add(rest), time.After(rest+keepSurvey)
			}
			close(done)
		}
	}
}

// memory returns the approximate size of the last survey, in bytes.
func (v *surveyor) memory() int64 {
	s := v.last.Load()
	if s == nil {
		return 0
	}
	bytes := int64(len(s.Items)) * int64(unsafe.Sizeof(item{}))
	for i := range s.Items {
		bytes += int64(len(s.Items[i].Stem) + len(s.Items[i].namespace))
	}
	return bytes
}

func (v *surveyor) survey(ctx context.Context) *survey {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	s := &survey{Time: time.Now().UTC(), Shards: make(map[int]shardTotal)}
	replicas := make(map[int]*replica.Replica)
	var items, memory int64
	for _, k := range v.o.Layout().Keyspaces {
		for shard, r := range k.Replicas {
			replicas[shard] = r
			items += int64(r.Len())
			memory += r.Occupancy().Items
		}
	}
	s.Mean = float64(memory) / float64(max(items, 1))
	priority := func(it replica.Surveyed) float64 {
		uniform := float64(it.Hash[1]>>11+1) / (1 << 53)
		return (float64(it.Memory) + s.Mean) / uniform
	}
	sample, largest := sketch.NewPriority[item](sampledItems), sketch.NewPriority[Large](MaxRows)
	for shard, r := range replicas {
		var total shardTotal
		wants := func(it replica.Surveyed) bool {
			total.Items++
			total.Memory += it.Memory
			return sample.Wants(priority(it)) || largest.Wants(float64(it.Size))
		}
		err := r.Survey(ctx, wants, func(key []byte, it replica.Surveyed) {
			if v.o.Internal(key) {
				total.Items--
				total.Memory -= it.Memory
				return
			}
			if len(key) > 0 && largest.Wants(float64(it.Size)) {
				largest.Add(float64(it.Size), Large{printable(string(key)), it.Size})
			}
			sample.Add(priority(it), item{shard, it.Hash[1], string(stem(key)), it.Memory, seconds(it.TTL), it.Fetched, namespaceOf(key)})
		})
		if err != nil {
			s.Error = printable(err.Error())
			continue
		}
		s.Shards[shard] = total
	}
	s.Items, s.Threshold = sample.Result()
	for i := range s.Items {
		s.Items[i].Stem = printable(s.Items[i].Stem)
	}
	s.Largest, _ = largest.Result()
	return s
}

// seconds rounds a TTL. Only 0 becomes 0.
func seconds(ttl time.Duration) int64 {
	if ttl == 0 {
		return 0
	}
	return max(int64(math.Round(ttl.Seconds())), 1)
}

// weighted is an item of the cluster, with the number of items that it stands for.
type weighted struct {
	item
	weight float64
}

// mergeSurveys returns a sample of all items, in which each shard counts once, and their exact totals.
func mergeSurveys(surveys []*survey) (sample []weighted, total shardTotal) {
	// For each shard, use the smallest sample. It is nearly a subset of the samples of the other replicas, so those
	// show whether its items were read on another replica.
	chosen, fetched := make(map[int]*survey), make(map[uint64]bool)
	for _, s := range surveys {
		for shard := range s.Shards {
			if other := chosen[shard]; other == nil || s.Threshold > other.Threshold {
				chosen[shard] = s
			}
		}
		for _, it := range s.Items {
			if it.Fetched {
				fetched[it.Hash] = true
			}
		}
	}
	for shard, s := range chosen {
		total.Items += s.Shards[shard].Items
		total.Memory += s.Shards[shard].Memory
	}
	for _, s := range surveys {
		for _, it := range s.Items {
			if chosen[it.Shard] == s {
				it.Fetched = fetched[it.Hash]
				sample = append(sample, weighted{it, s.standsFor(&it)})
			}
		}
	}
	return sample, total
}
