package config

import "testing"

func TestPebbleHasASecondThread(t *testing.T) {
	for _, tc := range []struct {
		backend                  string
		threads, available, want int
	}{
		{"embedded", 1, 8, 1},
		{"embedded", 0, 1, 0},
		{"pebble:///data", 1, 8, 2},
		{"pebble:///data", 0, 1, 2},
		{"pebble:///data", 0, 8, 0},
		{"pebble:///data", 4, 8, 4},
	} {
		c := Default()
		c.Backend, c.Threads = tc.backend, tc.threads
		if got := c.MaxProcs(tc.available); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}
