package cluster

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	enterEvery = 300 * time.Millisecond
	askTimeout = time.Second
	// enterLogEvery is the interval of warnings while this controller is not admitted.
	enterLogEvery = 5 * time.Second
	// admissionLen is the length of an Admission on the wire.
	admissionLen = 16 + 4 + 8
)

// Admission has the parameters that a controller receives when it joins a cluster. They are the
// same for all members.
type Admission struct {
	Cluster [16]byte // the id of the cluster, random
	Gen     uint32   // the generation of its data, part of every stamp in a backend
	Seed    uint64   // the seed of the hash function for keys
}

// Append encodes a.
func (a Admission) Append(b []byte) []byte {
	b = append(b, a.Cluster[:]...)
	b = binary.LittleEndian.AppendUint32(b, a.Gen)
	return binary.LittleEndian.AppendUint64(b, a.Seed)
}

var errAdmission = errors.New("a member sent a response that this version cannot decode: run the same release on all controllers")

func parseAdmission(b []byte) (a Admission, err error) {
	if len(b) != admissionLen {
		return a, errAdmission
	}
	copy(a.Cluster[:], b)
	a.Gen, a.Seed = binary.LittleEndian.Uint32(b[16:]), binary.LittleEndian.Uint64(b[20:])
	return a, nil
}

// Enter returns the Admission of the cluster that this controller is to belong to. Either a live member sends the
// Admission in response to a call of the given kind, or this controller is to bootstrap a cluster: then the Admission
// is random and founded is true. The caller continues with [Cluster.SetCluster]. Enter returns the same errors as
// [Cluster.AwaitBootstrap].
func (bus *Bus) Enter(ctx context.Context, kind byte, request []byte) (a Admission, founded bool, err error) {
	c := bus.cluster
	defer c.bootstrap.refusal.Store(nil)
	var logged time.Time
	for {
		founded, err = c.AwaitBootstrap(ctx)
		if err != nil {
			return a, false, err
		}
		if founded {
			var b [admissionLen]byte
			rand.Read(b[:]) // it never fails
			a, err = parseAdmission(b[:])
		} else {
			a, err = bus.Ask(ctx, kind, request)
		}
		if err == nil && !founded {
			c.ExpectRename() // the cluster may just have been renamed, while gossip still has its former id
		}
		if err == nil {
			return a, founded, nil
		}
		c.bootstrap.refusal.Store(new("not admitted to the cluster yet: " + err.Error()))
		if time.Since(logged) > enterLogEvery {
			logged = time.Now()
			c.log.Warn("not admitted to the cluster yet; if that lasts, attune show at a member says what to do", zap.Error(err))
		}
		if !sleep.For(ctx, enterEvery) {
			return a, false, context.Cause(ctx)
		}
	}
}

// Ask requests admission from the live members, ready ones first, until one answers.
func (bus *Bus) Ask(ctx context.Context, kind byte, request []byte) (a Admission, err error) {
	err = errors.New("no member of a cluster can be reached")
	for _, ready := range []bool{true, false} {
		for _, m := range bus.Members() {
			if m.Self || !m.Alive || m.Cluster == 0 || m.Ready != ready {
				continue
			}
			once, cancel := context.WithTimeout(ctx, askTimeout)
			var answer []byte
			answer, err = bus.Call(once, m.ID, kind, append([]byte(nil), request...))
			cancel()
			if err == nil {
				a, err = parseAdmission(answer)
			}
			if err == nil {
				return a, nil
			}
		}
	}
	return a, err
}

// Replica identifies an engine's replica in a cluster with several shards. The controllers decide
// which of them hold a shard.
type Replica struct {
	ID        uint64    // see [ReplicaID]
	Admission Admission // the Admission of its controller
	// InitialMembers are the names of the initial replicas, by id, if this one is among them; nil if it joins later.
	// All of them start at the time Founded, in unix milliseconds. At levels with a leader, the replica that has First
	// set campaigns.
	InitialMembers map[uint64]string
	Founded        int64
	First          bool
	// Returns means that this replica has run before: it must not start without its data.
	Returns bool
}

// ErrForgotten is returned when a [Replica] with Returns set cannot start because its files are missing. Its peers rely
// on the writes that it has acknowledged, so the controller needs a new incarnation for the shard.
var ErrForgotten = errors.New("the files of this replica are missing or incomplete")
