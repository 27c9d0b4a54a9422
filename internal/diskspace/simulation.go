package diskspace

import "syscall"

// Simulation lets a test make the disks of a controller hang or fill.
type Simulation interface {
	// Await blocks for as long as the disks hang.
	Await()
	// Free returns the free bytes, or false if the real ones count.
	Free() (bytes uint64, simulated bool)
}

// SimulateWrite is called before each write to a file. It blocks while a simulated disk hangs, and returns ENOSPC if
// that has no space at all.
func (w *Watch) SimulateWrite() error {
	if w == nil || w.Simulation == nil {
		return nil
	}
	w.Simulation.Await()
	if free, simulated := w.Simulation.Free(); simulated && free == 0 {
		return syscall.ENOSPC
	}
	return nil
}

// usage returns the free and the total bytes of the file system of dir.
func (w *Watch) usage(dir string) (free, total uint64, err error) {
	free, total, err = usage(dir)
	if w.Simulation != nil {
		if bytes, simulated := w.Simulation.Free(); simulated {
			return bytes, total, nil
		}
	}
	return free, total, err
}
