package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/transport/address"
)

// Limits of Options. They turn typing errors into messages, instead of exhausting the machine.
const (
	maxConns    = 60_000
	maxPipeline = 4096
	maxKeySize  = 250
	maxValue    = 128 << 20
	maxRate     = 100_000_000
	maxRounds   = 10_000
	maxZipf     = 10
)

// keyPrefix is the prefix of every key, which distinguishes the remains of a run from real data.
const keyPrefix = "bench:"

// Options configure the load. The zero value is invalid; start from [Defaults]. The comments
// have the flags of `attune bench`, as the errors for invalid values do.
type Options struct {
	// Server, --server, is "host:port" or "unix:/path", or the addresses of a cluster,
	// separated by commas, over which the connections are distributed. It may also be the URL of a
	// [clienthash.Hashing]: then each connection has only the keys that such clients send to its server.
	Server string `json:"server"`
	VS     string `json:"vs,omitempty"`
	PID    PIDs   `json:"pid,omitempty"`    // processes of Server, whose CPU time is measured; may be empty
	VSPID  PIDs   `json:"vs_pid,omitempty"` // of VS

	Protocol string `json:"protocol"` // text, meta or binary
	Conns    int    `json:"conns"`
	Threads  int    `json:"threads"`  // at most Conns are started
	Pipeline int    `json:"pipeline"` // requests in flight per connection
	Rate     int    `json:"rate"`     // ops per second of all connections together; 0 is a closed loop

	// Incr makes every request an incr by 1, and every key a counter that starts
	// at 0; Ratio and Values are unused then.
	Incr    bool    `json:"incr,omitempty"`
	Ratio   Ratio   `json:"ratio"`
	Keys    int64   `json:"keys"`
	KeySize int     `json:"key_size"` // bytes of every key
	Values  Sizes   `json:"value_size"`
	Dist    string  `json:"dist"`   // uniform or zipf
	ZipfS   float64 `json:"zipf_s"` // exponent of zipf; unused by uniform
	Seed    uint64  `json:"seed"`   // same seed, same requests per connection

	Warmup   time.Duration `json:"-"`   // before each measured round; 0 is none
	Duration time.Duration `json:"-"`   // of a measured round; 0 is until Ops
	Ops      int64         `json:"ops"` // of a measured round; 0 is until Duration
	Rounds   int           `json:"rounds"`
	Prefill  bool          `json:"prefill"` // set every key once before the first round
	Verify   bool          `json:"verify"`  // compare every byte of a hit
	// Timeout limits connecting, the time without any response of the server, and the wait for
	// the last responses of a pass.
	Timeout time.Duration `json:"-"`

	// Progress, when set, is called a few times a second, one call at a time.
	Progress func(Progress) `json:"-"`

	// Dial connects to an address of Server or VS that has tls: or requires a login. nil: plain
	// TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error) `json:"-"`

	driver *driver // nil is the best one of the platform; for tests
}

// Progress is the progress of a run.
type Progress struct {
	Stage    string  // e.g. "prefill A", "warm-up B, round 2/5", "A, round 2/5"
	Fraction float64 // of this stage, 0 to 1
	Rate     float64 // responses per second in this stage so far
}

// Defaults returns the options of a plain `attune bench`.
func Defaults() Options {
	return Options{
		Server:   "127.0.0.1:8000",
		Protocol: "text",
		Conns:    50,
		Threads:  runtime.GOMAXPROCS(0),
		Pipeline: 1,
		Ratio:    Ratio{Gets: 9, Sets: 1},
		Keys:     100_000,
		KeySize:  20,
		Values:   Sizes{Min: 100, Max: 100},
		Dist:     "uniform",
		ZipfS:    0.99,
		Seed:     1,
		Warmup:   time.Second,
		Duration: 10 * time.Second,
		Rounds:   1,
		Prefill:  true,
		Timeout:  10 * time.Second,
	}
}

// Validate returns an error for the first invalid value, with its flag.
func (o *Options) Validate() error {
	for _, side := range []struct{ flag, list string }{{"server", o.Server}, {"vs", o.VS}} {
		if side.list == "" && side.flag == "vs" {
			continue
		}
		if err := o.validHashing(side.list); err != nil {
			return fmt.Errorf("--%s %w", side.flag, err)
		}
		addrs := Addresses(side.list)
		for _, addr := range addrs {
			if _, _, err := address.ParseServer(addr); err != nil {
				return fmt.Errorf("--%s %w", side.flag, err)
			}
		}
		if o.Conns > 0 && o.Conns < len(addrs) {
			return fmt.Errorf("--conns %d: must be at least the %d addresses of --%s", o.Conns, len(addrs), side.flag)
		}
	}
	if o.VS == "" && len(o.VSPID) > 0 {
		return errors.New("--vs-pid needs --vs")
	}
	if err := o.PID.valid(); err != nil {
		return fmt.Errorf("--pid %s: %w", o.PID, err)
	}
	if err := o.VSPID.valid(); err != nil {
		return fmt.Errorf("--vs-pid %s: %w", o.VSPID, err)
	}
	if o.Incr && o.Verify {
		return errors.New("--verify and --incr cannot be combined: the value of a counter is not known in advance")
	}
	if _, err := newDialect(o.Protocol); err != nil {
		return err
	}
	digits := len(strconv.FormatInt(max(o.Keys, 1)-1, 10))
	for _, c := range []struct {
		flag         string
		v, low, high int64
	}{
		{"conns", int64(o.Conns), 1, maxConns},
		{"threads", int64(o.Threads), 1, maxConns},
		{"pipeline", int64(o.Pipeline), 1, maxPipeline},
		{"rate", int64(o.Rate), 0, maxRate},
		{"keys", o.Keys, 1, 1 << 40},
		{"key-size", int64(o.KeySize), int64(len(keyPrefix) + digits), maxKeySize},
		{"rounds", int64(o.Rounds), 1, maxRounds},
		{"ops", o.Ops, 0, 1 << 50},
	} {
		if c.v < c.low || c.v > c.high {
			return fmt.Errorf("--%s %d: must be between %d and %d", c.flag, c.v, c.low, c.high)
		}
	}
	if err := o.Ratio.valid(); err != nil {
		return fmt.Errorf("--ratio %s: %w", o.Ratio, err)
	}
	if err := o.Values.valid(); err != nil {
		return fmt.Errorf("--value-size %s: %w", o.Values, err)
	}
	switch o.Dist {
	case "uniform":
	case "zipf":
		if !(o.ZipfS > 0 && o.ZipfS <= maxZipf) {
			return fmt.Errorf("--zipf-s %g: must be above 0 and at most %d", o.ZipfS, maxZipf)
		}
	default:
		return fmt.Errorf("--dist %q: must be uniform or zipf", o.Dist)
	}
	if o.Warmup < 0 {
		return fmt.Errorf("--warmup %s: must not be negative", o.Warmup)
	}
	if o.Duration < 0 {
		return fmt.Errorf("--duration %s: must not be negative", o.Duration)
	}
	if o.Duration == 0 && o.Ops == 0 {
		return errors.New("one of --duration and --ops must be above 0")
	}
	if o.Timeout <= 0 {
		return fmt.Errorf("--timeout %s: must be above 0", o.Timeout)
	}
	return nil
}

// MarshalJSON writes durations as in flags, such as "10s".
func (o Options) MarshalJSON() ([]byte, error) {
	type plain Options
	return json.Marshal(struct {
		plain
		Warmup   string `json:"warmup"`
		Duration string `json:"duration"`
		Timeout  string `json:"timeout"`
	}{plain(o), o.Warmup.String(), o.Duration.String(), o.Timeout.String()})
}

// String describes the load in one line.
func (o *Options) String() string {
	var b strings.Builder
	if o.Rate > 0 {
		fmt.Fprintf(&b, "open loop at %d ops/s", o.Rate)
	} else {
		b.WriteString("closed loop")
	}
	load := "incr"
	if !o.Incr {
		load = "get:set " + o.Ratio.String()
	}
	fmt.Fprintf(&b, ", %d connections, pipeline %d, %s, %s, %d keys of %d bytes %s",
		o.Conns, o.Pipeline, o.Protocol, load, o.Keys, o.KeySize, o.Dist)
	if o.Dist == "zipf" {
		fmt.Fprintf(&b, " s=%g", o.ZipfS)
	}
	if !o.Incr {
		fmt.Fprintf(&b, ", values of %s bytes", o.Values)
	}
	fmt.Fprintf(&b, ", %d ", o.Rounds)
	if o.Rounds == 1 {
		b.WriteString("round of ")
	} else {
		b.WriteString("rounds of ")
	}
	switch {
	case o.Ops > 0 && o.Duration > 0:
		fmt.Fprintf(&b, "%d ops or %s", o.Ops, o.Duration)
	case o.Ops > 0:
		fmt.Fprintf(&b, "%d ops", o.Ops)
	default:
		b.WriteString(o.Duration.String())
	}
	return b.String()
}

// maxPID is the largest process id: 2^22 on Linux, 2^31 elsewhere.
const maxPID = 1 << 31

// PIDs are the processes of a server or cluster. It is a flag value.
type PIDs []int

// String returns them with commas between.
func (p PIDs) String() string {
	words := make([]string, len(p))
	for i, pid := range p {
		words[i] = strconv.Itoa(pid)
	}
	return strings.Join(words, ",")
}

// MarshalJSON writes a single process as a number, several as an array of them.
func (p PIDs) MarshalJSON() ([]byte, error) {
	if len(p) == 1 {
		return json.Marshal(p[0])
	}
	return json.Marshal([]int(p))
}

// Type returns the name of the flag's argument for the help.
func (p *PIDs) Type() string { return "N[,N...]" }

// Set parses process ids with commas between.
func (p *PIDs) Set(s string) error {
	var all PIDs
	for word := range strings.SplitSeq(s, ",") {
		pid, err := strconv.Atoi(word)
		if err != nil {
			return errors.New("must be process ids with commas between, as in 71,72,73")
		}
		all = append(all, pid)
	}
	if err := all.valid(); err != nil {
		return err
	}
	*p = all
	return nil
}

func (p PIDs) valid() error {
	for i, pid := range p {
		if pid < 1 || pid > maxPID {
			return fmt.Errorf("must be between 1 and %d", maxPID)
		}
		if slices.Contains(p[:i], pid) {
			return fmt.Errorf("has process %d twice", pid)
		}
	}
	return nil
}

// Ratio is the ratio of gets to sets. It is a flag value.
type Ratio struct{ Gets, Sets int }

// String returns "gets:sets".
func (r Ratio) String() string { return fmt.Sprintf("%d:%d", r.Gets, r.Sets) }

// MarshalText makes it "gets:sets" in JSON too.
func (r Ratio) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// Type returns the name of the flag's argument for the help.
func (r *Ratio) Type() string { return "gets:sets" }

// Set parses "gets:sets".
func (r *Ratio) Set(s string) error {
	g, w, ok := strings.Cut(s, ":")
	gets, err1 := strconv.Atoi(g)
	sets, err2 := strconv.Atoi(w)
	if !ok || err1 != nil || err2 != nil {
		return errors.New("must be gets:sets, as in 9:1")
	}
	n := Ratio{gets, sets}
	if err := n.valid(); err != nil {
		return err
	}
	*r = n
	return nil
}

func (r Ratio) valid() error {
	if r.Gets < 0 || r.Sets < 0 || r.Gets > 1_000_000 || r.Sets > 1_000_000 || r.Gets+r.Sets == 0 {
		return errors.New("must be two numbers from 0 to 1000000, not both 0")
	}
	return nil
}

// Sizes is a range of value sizes in bytes, inclusive and uniformly distributed. It is a flag
// value.
type Sizes struct{ Min, Max int }

// String returns "N", or "N-M" for a true range.
func (z Sizes) String() string {
	if z.Min == z.Max {
		return strconv.Itoa(z.Min)
	}
	return fmt.Sprintf("%d-%d", z.Min, z.Max)
}

// MarshalText makes it "N-M" in JSON too.
func (z Sizes) MarshalText() ([]byte, error) { return []byte(z.String()), nil }

// Type returns the name of the flag's argument for the help.
func (z *Sizes) Type() string { return "N|N-M" }

// Set parses "N" or "N-M".
func (z *Sizes) Set(s string) error {
	low, high, ok := strings.Cut(s, "-")
	if !ok {
		high = low
	}
	lo, err1 := strconv.Atoi(low)
	hi, err2 := strconv.Atoi(high)
	if err1 != nil || err2 != nil {
		return errors.New("must be bytes, N or N-M, as in 100 or 64-1024")
	}
	n := Sizes{lo, hi}
	if err := n.valid(); err != nil {
		return err
	}
	*z = n
	return nil
}

func (z Sizes) valid() error {
	if z.Min < 0 || z.Max < z.Min || z.Max > maxValue {
		return fmt.Errorf("must lie between 0 and %d, the smaller first", maxValue)
	}
	return nil
}
