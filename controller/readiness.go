package controller

import (
	"net"
	"sync"
	"time"

	"github.com/attunekv/attune/controller/server"
	"github.com/attunekv/attune/protocol"
)

// announcer answers the command readiness, by which attune proxy follows this controller.
type announcer struct {
	stopping chan struct{} // closed before the drain
	stop     func()        // closes stopping; it may be called again

	mu       sync.Mutex // guards the rest
	asked    time.Time
	notReady error
}

func newAnnouncer() *announcer {
	a := &announcer{stopping: make(chan struct{})}
	a.stop = sync.OnceFunc(func() { close(a.stopping) })
	return a
}

func (a *announcer) isStopping() bool {
	select {
	case <-a.stopping:
		return true
	default:
		return false
	}
}

// recent returns the result of ready. Hundreds of proxies share one call.
func (a *announcer) recent(ready func() error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.asked) >= protocol.AnnounceEvery/2 {
		a.asked, a.notReady = time.Now(), ready()
	}
	return a.notReady
}

// announce sends announcements until the client disconnects or the controller stops.
func (n *Node) announce(r server.Inspection) {
	r.Follow(func(send func([]byte) error) error {
		for {
			a := protocol.Announcement{Ready: true, Logins: r.Logins()}
			if err := n.announcer.recent(n.Ready); err != nil {
				a.Ready, a.Why = false, err.Error()
			}
			// send also fails if the drain begins just after its write. The last announcement is still due then.
			if err := send(a.Append(nil)); err != nil && !n.announcer.isStopping() {
				return err
			}
			// All connections use the same ticks, so that the process wakes up once for them.
			next := time.Now().Truncate(protocol.AnnounceEvery).Add(protocol.AnnounceEvery)
			select {
			case <-time.After(time.Until(next)):
			case <-n.announcer.stopping:
				a.Ready, a.Why = false, "the controller is stopping"
				_ = send(a.Append(nil)) // the end of the connection says the same
				return net.ErrClosed
			}
		}
	})
}
