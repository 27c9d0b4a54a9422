package diskspace

// Simulation lets a test make the disks of a controller hang or fill.
type Simulation interface {
	// Write blocks for as long as a write takes, and returns its error.
	Write() error
	// Free returns the free bytes, or false if the real ones count.
	Free() (bytes uint64, simulated bool)
}

// SimulateWrite is called before each write to a file. The write fails with its error, if there is one.
func (w *Watch) SimulateWrite() error {
	if w == nil || w.Simulation == nil {
		return nil
	}
	return w.Simulation.Write()
}

// usage returns the free and the total bytes of the file system of dir, if that reports them. One without a size,
// such as ramfs, reports 0 for both.
func (w *Watch) usage(dir string) (free, total uint64, known bool) {
	free, total, err := usage(dir)
	if w.Simulation != nil {
		if bytes, simulated := w.Simulation.Free(); simulated {
			return bytes, total, true
		}
	}
	return free, total, err == nil && total > 0
}
