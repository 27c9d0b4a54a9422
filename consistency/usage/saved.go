package usage

import (
	"context"
	"io"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/replica"
)

const (
	// While little is written, the use is saved after savePause, and savePausePerItem for each item. That takes at
	// most 160 kB a second of the disk.
	savePause        = time.Second
	savePausePerItem = 100 * time.Microsecond
	// lastSaveTimeout bounds how long saving delays a shutdown.
	lastSaveTimeout = 2 * time.Second
)

// Disk keeps the use of the items across a restart. Peers cannot, if all controllers restart together.
type Disk interface {
	SaveUse(write func(io.Writer) error) error
	LoadUse(read func(io.Reader) error) error
}

// Restore gives a replica that has replayed its log the use that [KeepSaved] has saved.
func Restore(rep *replica.Replica, disk Disk, log *zap.Logger) {
	rep.Policy.Loaded()
	if err := disk.LoadUse(rep.Policy.RestoreUse); err != nil {
		log.Warn("cannot read the use of items from data-dir; items in use may be evicted first", zap.Error(err))
	}
}

// KeepSaved saves the use of a replica's items whenever that is due, and a last time when ctx ends. It begins when
// ready is closed.
func KeepSaved(ctx context.Context, ready <-chan struct{}, rep *replica.Replica, disk Disk, log *zap.Logger) {
	if !await(ctx, ready) {
		return
	}
	save := func(ctx context.Context) {
		if !rep.Policy.HasUnsavedUse() {
			return
		}
		// The engine reports a disk that is full or has failed.
		if err := disk.SaveUse(func(w io.Writer) error { return rep.Policy.SaveUse(ctx, w) }); err != nil {
			log.Debug("cannot save the use of items", zap.Error(err))
		}
	}
	for awaitSave(ctx, rep) {
		save(ctx)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSaveTimeout)
	defer cancel()
	save(last)
}

// awaitSave waits until the next save is due. It returns false if ctx ends first.
func awaitSave(ctx context.Context, rep *replica.Replica) bool {
	select {
	case <-rep.Policy.UseOutdated():
	case <-time.After(savePause + time.Duration(rep.Len())*savePausePerItem):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
