package curve

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/wire"
)

// Kind is what an [Access] did. The numbers are sent to peers.
type Kind uint8

// The kinds of accesses.
const (
	Hit    Kind = 1
	Miss   Kind = 2
	Store  Kind = 3
	Touch  Kind = 4
	Delete Kind = 5
	Flush  Kind = 6 // of all keys that begin with Key, after TTL
)

// Access is the outcome of a command.
type Access struct {
	Kind  Kind
	Hash  uint64 // of the key; the same on all controllers
	Time  int64  // unix microseconds
	Bytes int    // the memory of the item, with Hit and Store
	TTL   int64  // milliseconds that the item has left, with Hit, Store and Touch; 0 if it has no expiry
	Key   []byte // with Miss and Flush
}

// Threshold selects a sample of keys: a key is in it if the high 32 bits of its hash are below the threshold.
type Threshold uint64

// AllKeys is the highest Threshold.
const AllKeys Threshold = 1 << 32

// Selects reports whether the key with that hash is in the sample.
func (t Threshold) Selects(hash uint64) bool { return hash>>32 < uint64(t) }

func (t Threshold) share() float64 { return float64(t) / float64(AllKeys) }

// Selection is the accesses to a keyspace that a simulator needs.
type Selection struct {
	Keys Threshold `json:"keys"`
	Hits bool      `json:"hits"` // if false, accesses of the kind Hit are not recorded
}

// Everything is the selection before the simulator has responded.
var Everything = Selection{AllKeys, true}

// Batch holds the accesses by the clients of one controller since its previous batch.
type Batch struct {
	Sent      int64      `json:"sent"` // unix microseconds
	Keyspaces []Keyspace `json:"keyspaces"`
	// Accesses has a record for each access: the kind in 1 byte; the hash in 8, little-endian; the time, the bytes and
	// the TTL as varints; the prefix of the keyspace and the key, each after its length as a varint.
	Accesses []byte `json:"accesses"`
	Lossy    bool   `json:"lossy,omitempty"` // some accesses did not fit
}

// Keyspace is the part of a [Batch] that concerns all keys of a keyspace.
type Keyspace struct {
	Prefix    string    `json:"prefix"`
	Gets      uint64    `json:"gets"`
	Misses    uint64    `json:"misses"`
	Footprint Footprint `json:"footprint"`
}

const (
	// MaxAccessBytes bounds Batch.Accesses. A batch should be sent once it reaches dueBytes.
	MaxAccessBytes = 256 << 10
	dueBytes       = 16 << 10
	// maxRecord is more than the longest record.
	maxRecord = 512
	// maxTTL bounds Access.TTL, so that adding a time does not overflow.
	maxTTL = 1 << 42
)

func appendAccess(b []byte, keyspace string, a *Access) []byte {
	b = append(b, byte(a.Kind))
	b = binary.LittleEndian.AppendUint64(b, a.Hash)
	b = binary.AppendUvarint(b, uint64(a.Time))
	b = binary.AppendUvarint(b, uint64(a.Bytes))
	b = binary.AppendUvarint(b, uint64(min(a.TTL, maxTTL)))
	b = wire.AppendSized(b, keyspace)
	return wire.AppendSized(b, a.Key)
}

// readAccess reads what appendAccess wrote. The slices alias the message.
func readAccess(r *wire.Reader, a *Access) (keyspace []byte) {
	a.Kind, a.Hash = Kind(r.U8()), r.U64()
	a.Time = int64(r.Uvarint() & (1<<62 - 1))
	a.Bytes = r.Limited(1 << 30)
	a.TTL = int64(min(r.Uvarint(), maxTTL))
	keyspace = r.Sized()
	a.Key = r.Sized()
	return keyspace
}

// Recorder collects accesses for the next [Batch]. Its methods may be called concurrently.
type Recorder struct {
	// Begun signals the first access of a batch, and Due that the batch has become long.
	Begun, Due chan struct{}

	// recent identifies the last access to a few keys. Repeating it changes no simulated cache, so a hot key
	// costs no more than others.
	recent [16]atomic.Uint64

	mu       sync.Mutex // guards the rest
	accesses []byte
	lossy    bool
}

// NewRecorder returns an empty recorder.
func NewRecorder() *Recorder {
	return &Recorder{Begun: make(chan struct{}, 1), Due: make(chan struct{}, 1)}
}

// Record adds an access to a key of the keyspace with that prefix.
func (r *Recorder) Record(keyspace string, a *Access) {
	last := &r.recent[a.Hash%uint64(len(r.recent))]
	identity := a.Hash ^ uint64(a.Kind)<<60 ^ uint64(a.Bytes)<<28
	if last.Load() == identity && a.Kind != Miss && a.Kind != Flush {
		return
	}
	last.Store(identity)
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.accesses)
	if before+maxRecord > MaxAccessBytes {
		r.lossy = true
		return
	}
	r.accesses = appendAccess(r.accesses, keyspace, a)
	if before == 0 {
		sleep.Wake(r.Begun)
	} else if before < dueBytes && len(r.accesses) >= dueBytes {
		sleep.Wake(r.Due)
	}
}

// Take moves the recorded accesses into b.
func (r *Recorder) Take(b *Batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.Accesses, b.Lossy = append([]byte(nil), r.accesses...), r.lossy
	r.accesses, r.lossy = r.accesses[:0], false
	for i := range r.recent {
		r.recent[i].Store(0)
	}
}
