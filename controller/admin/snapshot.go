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
	"github.com/attunekv/attune/internal/snapshot"
	"github.com/attunekv/attune/replica"
)

const (
	// saveMemory bounds the copies of items that change before they are sent.
	saveMemory = 256 << 20
	// A client must read savePiece bytes in savePatience.
	savePiece    = 64 << 10
	savePatience = time.Minute
	// saveSeek is how long peers are asked for values that are missing here.
	saveSeek = 30 * time.Second
)

// serveSnapshot sends all items of one moment, for `attune snapshot save`. That moment follows a
// barrier, so a snapshot is a read of everything, as consistent as any read at the level.
func (a *Server) serveSnapshot(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	out := &pieceWriter{w: w, control: http.NewResponseController(w)}
	defer context.AfterFunc(a.ctx, func() {
		cancel(context.Cause(a.ctx))
		_ = out.control.SetWriteDeadline(time.Now().Add(time.Second)) // to say so
	})()
	if err := a.c.Ready(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if err := a.c.Whole(); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	header := snapshot.Header{Node: a.o.Name, Level: a.o.Level.String(), Software: a.o.Version}
	saves, err := a.openSaves(ctx, &header)
	switch {
	case errors.Is(err, replica.ErrSaving):
		http.Error(w, "this controller is already sending a snapshot; retry later, or use another controller", http.StatusConflict)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer closeSaves(saves)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Connection", "close") // else the write deadline would apply to the next response
	began := time.Now()
	items, err := a.sendSnapshot(ctx, out, &header, saves)
	a.o.Log.Info("sent a snapshot", zap.Int64("items", items), zap.Int64("bytes", out.n), zap.Duration("took", time.Since(began)), zap.Error(err))
}

// openSaves begins a save of each shard, and sets the time of header.
func (a *Server) openSaves(ctx context.Context, header *snapshot.Header) (saves []*replica.Save, err error) {
	for _, sh := range a.c.Shards() {
		if err := consistency.Barrier(ctx, sh.Engine, attune.Session{}, a.c.Settings().OpTimeout); err != nil {
			closeSaves(saves)
			return nil, err
		}
		header.Clock, header.Time = sh.Engine.Now(), a.c.Cluster().WallClock().UnixMilli()
		save, err := sh.Replica.Save(header.Clock, saveMemory)
		if err != nil {
			closeSaves(saves)
			return nil, err
		}
		saves = append(saves, save)
	}
	return saves, nil
}

func closeSaves(saves []*replica.Save) {
	for _, save := range saves {
		save.Close()
	}
}

// sendSnapshot writes the items of saves. An error is written into the snapshot, too, as the status
// of the response was sent before.
func (a *Server) sendSnapshot(ctx context.Context, w io.Writer, header *snapshot.Header, saves []*replica.Save) (items int64, err error) {
	out, err := snapshot.NewWriter(w, header)
	if err != nil {
		return 0, err
	}
	var missing int64
	add := func(key []byte, it attune.Item) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if a.o.Internal(key) {
			return nil
		}
		items++
		return out.Add(&snapshot.Record{
			Key: key, Value: it.Value, Flags: it.Flags, Expires: it.Expires,
			Stale: it.Stale, Leased: it.Leased,
		})
	}
	for i, save := range saves {
		err := save.Each(ctx, add)
		if err == nil {
			err = a.seek(ctx, a.c.Shards()[i].Engine, save, add)
		}
		if err != nil {
			_ = out.Fail(err) // an error: the client is gone
			return items, err
		}
		missing += save.Missing()
	}
	return items, out.Close(missing)
}

// seek fetches missing values from peers, for saveSeek at most. The error is that of add; values
// that peers lack, too, are counted as missing.
func (a *Server) seek(ctx context.Context, engine consistency.Engine, save *replica.Save, add func(key []byte, it attune.Item) error) (failed error) {
	missing := save.Missing()
	peers, ok := engine.(consistency.Repairing)
	if missing == 0 || !ok || a.c.Cluster() == nil {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, saveSeek)
	defer cancel()
	found, err := peers.Seek(short, save, func(key []byte, it attune.Item) error {
		failed = add(key, it)
		return failed
	})
	a.o.Log.Info("fetched missing values of a snapshot from peers", zap.Int64("missing", missing), zap.Int64("found", found), zap.Error(err))
	return failed
}

// pieceWriter disconnects a client that does not read.
type pieceWriter struct {
	w       io.Writer
	control *http.ResponseController
	n       int64
}

func (p *pieceWriter) Write(b []byte) (n int, err error) {
	for len(b) > 0 {
		piece := b[:min(len(b), savePiece)]
		if err := p.control.SetWriteDeadline(time.Now().Add(savePatience)); err != nil {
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
