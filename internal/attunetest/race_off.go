//go:build !race

package attunetest

// raceDetector reports whether this process has the race detector.
const raceDetector = false
