package session

import (
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/shard"
)

// Conn describes the connection of a new session.
type Conn struct {
	ID            uint64 // its number in `stats conns`
	Local, Remote string
	Port          config.Port // the options of the listen address
	Secure        bool        // it has TLS
	Pauses        uint64      // all its input has arrived after this many pauses
	Socket        Socket
	Stream        Stream // nil unless it is a stream of a trunk

	// Answered ends a WantAnswer, and Interrupt closes the connection. Any goroutine may call them, also during a Step or after Close.
	Answered, Interrupt func()
}

// Open returns a session for a connection. It adds its counts to the given stripe of the counters.
func (sh *Shared) Open(stripe int, c Conn) *Session {
	s := sh.newSession(stripe, c.Pauses)
	s.connection = c.ID
	s.client.local, s.client.remote, s.client.port = c.Local, c.Remote, c.Port
	s.client.secure, s.client.stream = c.Secure, c.Stream
	s.nameClient()
	s.late.socket = c.Socket
	s.exec.Call.Done, s.interrupt = c.Answered, c.Interrupt
	return s
}

// newSession returns a session without a connection. All its input arrives after so many pauses.
func (sh *Shared) newSession(stripe int, pauses uint64) *Session {
	s := &Session{
		env: sh.env, moves: &sh.moves, inspector: sh.inspector, outage: &sh.outage, clock: &sh.clock, interrupt: func() {},
		client: client{logins: sh.logins, log: sh.env.Log},
		counts: sh.Stripe(stripe), exec: shard.NewExecutor(sh.env),
		monitor: sh.monitor, stripe: stripe, keylog: sh.keylog,
	}
	s.exec.Stripe = uint8(stripe)
	s.late = lateness{env: sh.env, pauses: sh.pauses, noticed: pauses}
	s.ticket = sh.env.Admission.NewTicket(func() { s.exec.Call.Done() })
	s.memory, s.maxBatch = &s.ticket, shard.BatchSize
	s.sampler = sampler{env: sh.env, gate: sh.gate, call: &s.exec.Call}
	s.dispatch = dispatcher{
		cluster: sh.env.Cluster.Load(), gate: sh.gate, pass: sh.gate.NewPass(stripe),
		commands: &s.pipeline, client: &s.client, exec: &s.exec, sampler: &s.sampler,
	}
	s.exec.Pipeline = &s.dispatch
	if users := s.client.logins.Users(); users != nil && users.Anonymous() {
		s.parser.OfferLogin()
		s.offersLogin = true
	} else if users != nil {
		s.parser.RequireLogin()
		s.maxBatch = 1
	}
	s.configure()
	return s
}
