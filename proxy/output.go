package proxy

import (
	"net"

	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/proxy/debt"
)

// output gathers the responses for a client.
type output struct {
	to       net.Conn
	deadline *deadline // that of the session
	pending  []byte
	broken   bool // the client takes no output; the writes that it has sent are executed all the same
	// debts writes those that the session has made last. A client that is told of a debt can rely on it, even after a power failure.
	debts *debt.Pass
}

// add sends b, at the latest with the next flush. It blocks while the client does not read.
func (o *output) add(b []byte) {
	if len(o.pending)+len(b) <= ownBuffer/2 {
		o.pending = append(o.pending, b...)
		return
	}
	o.awaitDebts()
	if !o.broken {
		o.deadline.stopClock()
		_, err := rawio.WriteAll(o.to, [][]byte{o.pending, b})
		o.broken = err != nil
		o.deadline.restartClock()
	}
	o.pending = o.pending[:0]
}

// flush sends what is pending. No command may be in flight.
func (o *output) flush() {
	o.awaitDebts() // also without output, so that writes with noreply do not outrun the disk
	if len(o.pending) > 0 && !o.broken {
		_, err := o.to.Write(o.pending)
		o.broken = err != nil
	}
	o.pending = o.pending[:0]
}

func (o *output) awaitDebts() {
	o.debts.Await()
	o.debts = nil
}
