// Package fakedns is a name server for tests, which needs no socket.
package fakedns

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
)

// families has the family of addresses for the record types A and AAAA.
var families = map[byte]string{1: "ip4", 28: "ip6"}

// Server answers each question with the same addresses.
type Server struct {
	addrs   atomic.Pointer[[]netip.Addr] // nil: it fails
	failing atomic.Value                 // see FailOnly
	serving sync.WaitGroup
}

// Lead sets the addresses of all names.
func (n *Server) Lead(to ...string) {
	var addrs []netip.Addr
	for _, addr := range to {
		addrs = append(addrs, netip.MustParseAddr(addr))
	}
	n.addrs.Store(&addrs)
}

// Fail makes lookups fail until the next Lead.
func (n *Server) Fail() { n.addrs.Store(nil) }

// FailOnly makes the questions for one family fail: ip4, ip6, or "" for none.
func (n *Server) FailOnly(family string) { n.failing.Store(family) }

// Wait returns when all connections of its resolvers have ended.
func (n *Server) Wait() { n.serving.Wait() }

// Resolver returns a resolver that asks n.
func (n *Server) Resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		n.serving.Go(func() { defer there.Close(); n.serve(there) })
		return here, nil
	}}
}

// serve answers as over TCP: each message has its length in front.
func (n *Server) serve(nc net.Conn) {
	for {
		var head [2]byte
		if _, err := io.ReadFull(nc, head[:]); err != nil {
			return
		}
		ask := make([]byte, binary.BigEndian.Uint16(head[:]))
		if _, err := io.ReadFull(nc, ask); err != nil {
			return
		}
		end := 12
		for ask[end] != 0 {
			end += 1 + int(ask[end])
		}
		question := ask[12 : end+5]
		reply := append(append([]byte(nil), ask[:2]...), 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0)
		reply = append(reply, question...)
		addrs, kind := n.addrs.Load(), ask[end+2]
		if addrs == nil || n.failing.Load() == families[kind] {
			reply[3] |= 2 // server failure
			addrs = new([]netip.Addr)
		}
		for _, addr := range *addrs {
			if addr.Is4() == (families[kind] == "ip4") {
				reply[7]++
				reply = append(reply, 0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 1, 0, byte(addr.BitLen()/8))
				reply = append(reply, addr.AsSlice()...)
			}
		}
		if _, err := nc.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...)); err != nil {
			return
		}
	}
}
