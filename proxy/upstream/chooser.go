package upstream

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/reload"
	"github.com/attunekv/attune/proxy/retry"
)

// ChooserOptions configure a Chooser.
type ChooserOptions struct {
	Listen string // the address of the port
	// Controllers are host:port or unix:PATH, after tls: if they use TLS. A host name stands for all of its addresses.
	Controllers []string
	// Learns lets the port also use the other members of their cluster. It follows a few of them, or with FollowsAll up to 64.
	Learns, FollowsAll bool
	// Files is where these members outlast the process. It may be nil.
	Files Files
	// Former is the state of the same port before a reload, or nil.
	Former *reload.PortState
	Log    *zap.Logger
}

// Files are the small files of a state directory.
type Files interface {
	// ReadFile returns the content of a file. Its error wraps [io/fs.ErrNotExist] if there is none.
	ReadFile(name string) ([]byte, error)
	// ReplaceFile writes a file in one step, or removes it if data is empty.
	ReplaceFile(name string, data []byte) error
}

// Chooser follows the controllers of one port, and chooses the one for its clients. Its methods may be called concurrently.
type Chooser struct {
	o       ChooserOptions
	dialer  *Dialer
	names   []name        // parallel to o.Controllers; only followAll uses it
	former  endpoint      // the current controller before a reload
	started chan struct{} // closed when clients are served

	roster    atomic.Pointer[roster]
	shortlist shortlist
	// These have the capacity 1, and wake learn, followAll and StoreRosters.
	rosterIsStale, mustRelist, mustStore chan struct{}

	current atomic.Pointer[Controller] // nil until an address is known
	logins  atomic.Value               // protocol.Logins, as the current controller has last announced it
	keys    atomic.Value               // protocol.Keys, as a current controller that was ready has last announced it
	history retry.History
	moves   atomic.Uint64

	mu sync.Mutex // guards the rest, and the changes of current
	lineup
	movedAt    time.Time
	failedOver time.Time // the last move for a failed command
}

// lineup is the controllers that a port follows.
type lineup struct {
	controllers []*Controller // in the order of preference
	// preferred are the first of them, if the settings list several. The others are then used only in place of these.
	preferred []*Controller
	from      *roster // whose members are among them
}

// Current returns the controller to which commands go, or nil if no address is known.
func (ch *Chooser) Current() *Controller { return ch.current.Load() }

// History returns what the rounds of the port have learned.
func (ch *Chooser) History() *retry.History { return &ch.history }

// Moves returns how often the current controller has changed.
func (ch *Chooser) Moves() uint64 { return ch.moves.Load() }

// Keys returns what holds for all keys, as a current controller that was ready has last announced it.
func (ch *Chooser) Keys() protocol.Keys { return ch.keys.Load().(protocol.Keys) }

// Started returns a channel that is closed when the port may serve clients. That is within 0.5 s after Run has begun.
func (ch *Chooser) Started() <-chan struct{} { return ch.started }

func (ch *Chooser) hasStarted() bool {
	select {
	case <-ch.started:
		return true
	default:
		return false
	}
}

// All returns the controllers in the order of preference. The caller must not change the result.
func (ch *Chooser) All() []*Controller {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.controllers
}

// ClientLogins returns whether the clients of the port log in. With a login of the proxy they need none.
func (ch *Chooser) ClientLogins() protocol.Logins {
	logins := ch.logins.Load().(protocol.Logins)
	if logins == protocol.RequiredLogins && ch.dialer.hasOwnLogin() {
		return protocol.OptionalLogins
	}
	return logins
}

// IsLoginRefused reports whether a controller refuses the proxy's own login.
func (ch *Chooser) IsLoginRefused() bool {
	return slices.ContainsFunc(ch.All(), func(c *Controller) bool { return c.refusesLogin.Load() })
}

// Ready returns nil if a new client of a started port would be served, and otherwise why not.
func (ch *Chooser) Ready() error {
	switch c := ch.current.Load(); {
	case c == nil:
		return fmt.Errorf("%v: the address of no controller is known", ch.o.Listen)
	case !c.state().isReady():
		return fmt.Errorf("%v: no controller is ready; %v: %s", ch.o.Listen, c, c.why())
	case !slices.ContainsFunc(ch.All(), (*Controller).Admits):
		return fmt.Errorf("%v: new connections fail; %v: %v", ch.o.Listen, c, c.lastProbe().refusal)
	}
	return nil
}

// isLastResort reports whether no other controller of the port is ready. Without a quorum, a sequential session can read only on the
// link that has served it last.
func (c *Controller) isLastResort() bool {
	return !slices.ContainsFunc(c.chooser.All(), func(other *Controller) bool { return other != c && other.state().isReady() })
}
