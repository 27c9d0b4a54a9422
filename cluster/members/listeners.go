package members

import (
	"encoding/binary"
	"math"

	"github.com/attunekv/attune/internal/transport/wire"
)

// Listener describes an address for clients in more detail than [Member.Listen].
type Listener struct {
	Addr  string // host:port, with tls: in front if it uses TLS
	IP    string // of the host, if that is a name
	Scope uint64 // the hash of its options; 0 if its flush_all covers all keys
}

// listeners is an encoded list of Listener. It is a string so that metadata can be compared.
//
//	(addr | ip | scope u64)...
type listeners string

// encodeListeners encodes as many of the first listeners as fit into room bytes, and into one text.
func encodeListeners(all []Listener, room int) listeners {
	var b []byte
	for _, l := range all {
		more := wire.AppendText(b, l.Addr)
		more = wire.AppendText(more, l.IP)
		more = binary.LittleEndian.AppendUint64(more, l.Scope)
		if len(more) > min(room, math.MaxUint8) {
			break
		}
		b = more
	}
	return listeners(b)
}

func (s listeners) decode() (all []Listener) {
	r := wire.Reader{Rest: []byte(s)}
	for len(r.Rest) > 0 {
		l := Listener{Addr: r.Text(), IP: r.Text(), Scope: r.U64()}
		if r.Bad {
			break
		}
		all = append(all, l)
	}
	return all
}
