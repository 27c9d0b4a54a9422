//go:build !race

package attunetest

// RaceDetector reports whether this process has the race detector.
const RaceDetector = false
