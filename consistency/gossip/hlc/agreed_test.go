package hlc

import (
	"testing"
	"time"
)

const (
	hour    = 3_600_000
	maxSkew = 5 * time.Second
)

// rig is a Clock among peers whose clocks are right.
type rig struct {
	*Clock
	mono, fault time.Duration
	peers       []Offset
}

// newRig returns a clock that began that many milliseconds ahead, as its wall clock still is.
func newRig(ahead int64, peers int) *rig {
	r := &rig{peers: make([]Offset, peers)}
	r.Clock = New(1, r.truth()+ahead, func() time.Duration { return r.mono })
	r.Fault = func() time.Duration { return r.fault }
	r.Wall = func() int64 { return r.truth() + ahead }
	return r
}

func (r *rig) truth() int64 { return epoch + 100*hour + r.mono.Milliseconds() }

// run lets time pass, and fails if the agreed time is ever ahead of the true one.
func (r *rig) run(t *testing.T, d time.Duration) {
	t.Helper()
	for end := r.mono + d; r.mono < end; {
		r.mono += 500 * time.Millisecond
		if agreed, ok := r.Agreed(); ok && agreed > r.truth() {
			t.Fatalf("after %v the agreed time is %d ms ahead", r.mono, agreed-r.truth())
		}
		var offsets []int64
		for i := range r.peers {
			r.peers[i].See(r.truth()-r.Now(), r.mono)
			offsets = append(offsets, r.peers[i].Most)
		}
		if len(r.peers) == 0 {
			offsets = r.LastOffsets(maxSkew)
		}
		did := r.Correct(offsets, maxSkew)
		for i := range r.peers {
			r.peers[i].Shift(did.Stepped + did.Slewed)
		}
	}
}

func (r *rig) wantAgreed(t *testing.T) {
	t.Helper()
	if agreed, ok := r.Agreed(); !ok || agreed != r.truth() {
		t.Errorf("the agreed time is off by %d ms; known: %v", agreed-r.truth(), ok)
	}
}

func TestAgreedTimeIsNeverAhead(t *testing.T) {
	for peers := 1; peers <= 3; peers++ {
		began := newRig(hour, peers)
		began.run(t, time.Minute)
		began.wantAgreed(t)

		jumps := newRig(0, peers)
		for _, fault := range []time.Duration{0, time.Hour, 0} {
			jumps.fault = fault
			jumps.run(t, time.Minute)
			jumps.wantAgreed(t)
		}
	}
}

func TestAgreedTimeCatchesUp(t *testing.T) {
	alone := newRig(0, 0)
	alone.run(t, peerWait+time.Second)
	alone.wantAgreed(t)

	suspended := newRig(0, 2)
	suspended.run(t, time.Minute)
	suspended.began -= hour
	suspended.run(t, jumpWait+time.Second)
	suspended.wantAgreed(t)
}

// A clock follows its wall clock back if the peers confirm that, also the only peer. If it has issued
// versions of the future, it must not write any more.
func TestWallClockIsSetBack(t *testing.T) {
	for peers := 1; peers <= 3; peers++ {
		for _, wrote := range []bool{false, true} {
			r := newRig(hour, peers)
			if wrote {
				r.Next(r.Now(), 0)
			}
			r.run(t, time.Minute)
			r.Wall = r.truth
			r.run(t, time.Second)
			if right := r.Now() == r.truth(); right == wrote || r.Skewed() != wrote {
				t.Errorf("%d peers, wrote %v: %d ms ahead, skewed: %v", peers, wrote, r.Now()-r.truth(), r.Skewed())
			}
		}
	}
}

// A clock that was made to lag, and was corrected, is not set back when it is made to lead: the fault stands for
// a wall clock that is wrong.
func TestFaultBehindThenAhead(t *testing.T) {
	r := newRig(0, 2)
	for _, fault := range []time.Duration{-time.Hour, 0, time.Hour} {
		r.fault = fault
		r.run(t, 20*time.Second)
		if r.Skewed() != (fault > 0) || r.Corrected() != 0 {
			t.Errorf("off by %v: skewed is %v, and %d ms are corrected", fault, r.Skewed(), r.Corrected())
		}
	}
}

// A clock that its peers have contradicted stays in doubt while it is cut off, and follows its wall clock back.
func TestClockAheadAndCutOff(t *testing.T) {
	for peers := 1; peers <= 3; peers++ {
		r := newRig(hour, peers)
		r.run(t, time.Minute)
		skewed := r.Skewed()
		r.peers = nil
		r.run(t, time.Minute)
		r.wantAgreed(t)
		if r.Skewed() != skewed {
			t.Errorf("%d peers: skewed was %v before it was cut off", peers, skewed)
		}
		r.Wall = r.truth
		r.run(t, time.Second)
		if r.Now() != r.truth() || r.Skewed() {
			t.Errorf("%d peers: %d ms ahead, skewed: %v", peers, r.Now()-r.truth(), r.Skewed())
		}
	}
}
