package config

import "testing"

func TestFilesGetASecondThread(t *testing.T) {
	for _, tc := range []struct {
		backend, dataDir         string
		threads, available, want int
	}{
		{"embedded", "", 1, 8, 1},
		{"embedded", "", 0, 1, 0},
		{"embedded", "/data", 1, 8, 2},
		{"embedded", "/data", 0, 8, 0},
		{"pebble:///data", "", 1, 8, 2},
		{"pebble:///data", "", 0, 1, 2},
		{"pebble:///data", "", 0, 8, 0},
		{"pebble:///data", "", 4, 8, 4},
	} {
		c := Default()
		c.Backend, c.DataDir, c.Threads = tc.backend, tc.dataDir, tc.threads
		if got := c.MaxProcs(tc.available); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}
