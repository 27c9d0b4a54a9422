//go:build !linux

package memcached

type loopSockets struct{}

func (*loopSockets) hangUp() {}

func (*loopSockets) setLimit(int) {}
