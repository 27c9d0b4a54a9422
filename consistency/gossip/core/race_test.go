//go:build race

package core_test

// raceEnabled: the race detector makes a simulation ten times slower.
const raceEnabled = true
