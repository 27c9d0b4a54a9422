package machine

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/transport/wire"
)

// State is the replicated state besides the replica. It is a pure function of the log prefix, so it
// is equal on all members that applied the same prefix.
type State struct {
	Applied uint64            // index of the newest entry applied
	Term    uint64            // term of that entry
	Time    int64             // the log clock, unix milliseconds: never goes back
	Version attune.Version    // the newest version issued
	FlushAt int64             // when a delayed flush_all is due, by the log clock; 0 if none is pending
	Formed  bool              // bootstrap is complete; until then nothing is served
	Members map[uint64]string // names by id
}

const stateFormat = 1

// minMemberLen is the encoded length of a member with an empty name.
const minMemberLen = 8 + 1

// Encode appends s without Applied and Term, which a snapshot's metadata has.
func (s *State) Encode(buf []byte) []byte {
	buf = append(buf, stateFormat)
	buf = binary.LittleEndian.AppendUint64(buf, uint64(s.Time))
	buf = binary.LittleEndian.AppendUint64(buf, uint64(s.Version))
	buf = binary.LittleEndian.AppendUint64(buf, uint64(s.FlushAt))
	if s.Formed {
		buf = append(buf, 1)
	} else {
		buf = append(buf, 0)
	}
	buf = binary.AppendUvarint(buf, uint64(len(s.Members)))
	for _, id := range slices.Sorted(maps.Keys(s.Members)) {
		buf = AppendMember(buf, id, s.Members[id])
	}
	return buf
}

var errState = errors.New("state of a snapshot cannot be read: it is damaged or of another version")

// decode is the reverse of Encode; it returns the bytes that follow the state.
func (s *State) decode(data []byte) (rest []byte, err error) {
	r := wire.Reader{Rest: data}
	r.Check(r.U8() == stateFormat)
	s.Time, s.Version, s.FlushAt, s.Formed = int64(r.U64()), attune.Version(r.U64()), int64(r.U64()), r.Flag()
	n := r.Count(minMemberLen)
	if r.Bad {
		return nil, errState
	}
	data = r.Rest
	s.Members = make(map[uint64]string, n)
	for range n {
		var id uint64
		var name string
		id, name, data, err = CutMember(data)
		if err != nil {
			return nil, err
		}
		s.Members[id] = name
	}
	return data, nil
}

// AppendMember appends the id and the name of a member. The name must be at most 255 bytes long.
func AppendMember(buf []byte, id uint64, name string) []byte {
	buf = binary.LittleEndian.AppendUint64(buf, id)
	buf = append(buf, byte(len(name)))
	return append(buf, name...)
}

// CutMember decodes the member at the front of data, and returns the remaining bytes.
func CutMember(data []byte) (id uint64, name string, rest []byte, err error) {
	if len(data) < minMemberLen || len(data) < minMemberLen+int(data[8]) {
		return 0, "", nil, errState
	}
	end := minMemberLen + int(data[8])
	return binary.LittleEndian.Uint64(data), string(data[minMemberLen:end]), data[end:], nil
}
