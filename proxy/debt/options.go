package debt

import (
	"context"
	"iter"
	"net"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/attunekv/attune/proxy/debt/debtfile"
)

// Options configure a Book.
type Options struct {
	Listen  string // the address of the port, which is a part of the names of its files
	OwnUser string // the user of the proxy's own login, if it has one
	Memory  int64  // for the debts, in bytes
	// Dir is where the debts outlast the process. If it is nil, a stop forgets them.
	Dir *debtfile.Dir
	// Controllers yields those at which to try a payment, in that order. It is called for each payment, and by several goroutines.
	Controllers iter.Seq[Dial]
	Counts      *Counts // several books may share them
	Log         *zap.Logger
}

// Dial opens a connection of the text dialect to a controller. Its error wraps a [client.LoginError] if that rejects the login.
type Dial func(ctx context.Context, as Login) (net.Conn, error)

// Counts are the numbers of the debts that have ended.
type Counts struct {
	Removed  atomic.Uint64
	Needless atomic.Uint64 // the value was gone, or is to stay
	Lost     atomic.Uint64 // the proxy has given up
}
