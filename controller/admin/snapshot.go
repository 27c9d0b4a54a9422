package admin

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/files/snapshot"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/replica/transfer"
)

const (
	// A client must read savePiece bytes within saveTimeout.
	savePiece   = 64 << 10
	saveTimeout = time.Minute
	// repairTimeout bounds the read repair of values that are missing locally.
	repairTimeout = 30 * time.Second
)

// serveSnapshot sends a point-in-time snapshot of all items, for `attune snapshot save`. The snapshot is taken after a
// read barrier, so it is as consistent as any read at the level.
func (a *Server) serveSnapshot(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	out := &pieceWriter{w: w, control: http.NewResponseController(w)}
	defer context.AfterFunc(a.ctx, func() {
		cancel(context.Cause(a.ctx))
		_ = out.control.SetWriteDeadline(time.Now().Add(time.Second)) // for the error response
	})()
	// Without servers, the values may still be in the queue or in the hot cache.
	if err := a.c.Ready(); err != nil && !errors.Is(err, health.ErrServersDown) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	var began time.Time
	begin := func() io.Writer {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Connection", "close") // else the write deadline would apply to the next response
		began = time.Now()
		return out
	}
	var err error
	if sh := a.local(0); sh != nil {
		err = a.saveShard(ctx, sh, begin)
	} else {
		err = a.saveShards(ctx, begin())
	}
	switch {
	case !began.IsZero():
		a.o.Log.Info("sent a snapshot", zap.Int64("bytes", out.n), zap.Duration("took", time.Since(began)), zap.Error(err))
	case errors.Is(err, transfer.ErrSaving):
		http.Error(w, "this controller is already sending a snapshot; retry later, or use another controller", http.StatusConflict)
	default:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// header returns the header of a snapshot taken now, by the wall clock.
func (a *Server) header() *snapshot.Header {
	now := a.c.Cluster().WallClock().UnixMilli()
	return &snapshot.Header{Node: a.o.Name, Level: a.keyspace(nil).Level, Software: a.o.Version, Clock: now, Time: now}
}

// saveShards writes the snapshots of all shards as one. Each has its own point in time.
func (a *Server) saveShards(ctx context.Context, w io.Writer) error {
	out, err := snapshot.NewWriter(w, a.header())
	if err != nil {
		return err
	}
	var missing int64
	err = a.eachShard(ctx, a.c.Sharding(), listItems, func(r io.Reader) error {
		in, err := snapshot.NewReader(r)
		for rec := new(snapshot.Record); err == nil; {
			err = in.Next(rec)
			if err == io.EOF {
				missing += in.Summary().Missing
				return nil
			}
			if rec.Expires != 0 { // each shard has a clock of its own
				rec.Expires += in.Header.Time - in.Header.Clock
			}
			if err == nil {
				err = out.Add(rec)
			}
		}
		return err
	})
	if err != nil {
		_ = out.Fail(err) // an error: the client is gone
		return err
	}
	return out.Close(missing)
}

// saveShard writes a snapshot of a replica to the writer that begin returns. It calls begin once the point in time of
// the snapshot is fixed. A later error is also written into the snapshot, because the HTTP status has already been
// sent.
func (a *Server) saveShard(ctx context.Context, sh *shard.Shard, begin func() io.Writer) error {
	if err := consistency.Barrier(ctx, sh.Engine, attune.Session{}, a.c.Settings().OpTimeout); err != nil {
		return err
	}
	header := a.header()
	header.Clock = sh.Engine.Now()
	save, err := sh.Replica.Transfer.Save(header.Clock, a.o.Budget.Copies())
	if err != nil {
		return err
	}
	defer save.Close()
	out, err := snapshot.NewWriter(begin(), header)
	if err != nil {
		return err
	}
	add := func(key []byte, it attune.Item) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if a.hidden(sh, key) {
			return nil
		}
		return out.Add(&snapshot.Record{
			Key: key, Value: it.Value, Flags: it.Flags, Expires: it.Expires,
			Stale: it.Stale, Leased: it.Leased,
		})
	}
	err = save.Each(ctx, add)
	if err == nil {
		err = a.repair(ctx, sh.Engine, save, add)
	}
	if err != nil {
		_ = out.Fail(err) // an error: the client is gone
		return err
	}
	return out.Close(save.Missing())
}

// repair fetches missing values from peers, for at most repairTimeout. It returns the error of add;
// values that peers lack, too, are counted as missing.
func (a *Server) repair(ctx context.Context, engine consistency.Engine, save *transfer.Save, add func(key []byte, it attune.Item) error) (failed error) {
	missing := save.Missing()
	peers, ok := engine.(consistency.Repairing)
	if missing == 0 || !ok || a.c.Cluster() == nil {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	found, err := peers.FetchMissing(short, save, func(key []byte, it attune.Item) error {
		failed = add(key, it)
		return failed
	})
	a.o.Log.Info("fetched missing values of a snapshot from peers", zap.Int64("missing", missing), zap.Int64("found", found), zap.Error(err))
	return failed
}

// pieceWriter writes in pieces of savePiece bytes with a deadline for each, so that a client that does not read is
// disconnected.
type pieceWriter struct {
	w       io.Writer
	control *http.ResponseController
	n       int64
}

func (p *pieceWriter) Write(b []byte) (n int, err error) {
	for len(b) > 0 {
		piece := b[:min(len(b), savePiece)]
		if err := p.control.SetWriteDeadline(time.Now().Add(saveTimeout)); err != nil {
			return n, err
		}
		m, err := p.w.Write(piece)
		n, p.n = n+m, p.n+int64(m)
		if err != nil {
			return n, err
		}
		b = b[m:]
	}
	return n, nil
}
