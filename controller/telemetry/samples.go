package telemetry

import (
	"sync"
	"time"

	"github.com/attunekv/attune/internal/report/status"
)

// SampleEvery is the time between samples.
const SampleEvery = 5 * time.Second

// maxSamples is how many samples are kept.
const maxSamples = int(15 * time.Minute / SampleEvery)

// The indexes of the figures in a [Sample]. A figure covers the time since the previous sample, or is a current value.
const (
	Reads       = iota // commands that read, per second
	Writes             // all other commands, per second
	Failed             // SERVER_ERRORs per second
	Hits               // the share of the keys read that were hits, 0 to 1
	ReadP50            // latency in milliseconds
	ReadP99            //
	ReadP999           //
	WriteP50           //
	WriteP99           //
	WriteP999          //
	Behind             // log entries or changes that are missing here
	Ahead              // the most log entries or changes that any member lacks
	Differing          // live members whose replica differs
	Misses             // of keys read, per second
	Evicted            // items, per second
	Memory             // bytes of items
	Connections        // of clients
	KeysRead           // per second
	Backend            // bytes of items in a backend with a capacity
	numFigures
)

var figureNames = [numFigures]string{
	"reads", "writes", "failed", "hits", "read_p50", "read_p99", "read_p999", "write_p50", "write_p99", "write_p999", "behind", "ahead", "differing",
	"misses", "evicted", "memory", "connections", "keys_read", "backend",
}

// Sample has all figures of one moment.
type Sample [numFigures]status.Figure

// Samples are the samples of the last 15 minutes, in memory of fixed size. The zero value is empty.
type Samples struct {
	mu      sync.Mutex // guards what follows
	at      [maxSamples]int64
	figures [numFigures][maxSamples]status.Figure
	oldest  int
	n       int
}

// Add keeps a sample, in place of the oldest if there are too many.
func (s *Samples) Add(at time.Time, f Sample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := (s.oldest + s.n) % maxSamples
	if s.n == maxSamples {
		s.oldest = (s.oldest + 1) % maxSamples
	} else {
		s.n++
	}
	s.at[i] = at.UnixMilli()
	for k := range f {
		s.figures[k][i] = f[k]
	}
}

// Columns returns each figure's samples by name, the oldest first; at is when they were
// taken, in unix milliseconds.
func (s *Samples) Columns() (at []int64, figures map[string][]status.Figure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, figures = make([]int64, s.n), make(map[string][]status.Figure, numFigures)
	for k, name := range figureNames {
		column := make([]status.Figure, s.n)
		for i := range column {
			column[i] = s.figures[k][(s.oldest+i)%maxSamples]
		}
		figures[name] = column
	}
	for i := range at {
		at[i] = s.at[(s.oldest+i)%maxSamples]
	}
	return at, figures
}
