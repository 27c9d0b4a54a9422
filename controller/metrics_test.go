package controller

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// Metrics are served from the first moment on, so that attune_ready tells of a controller
// that does not find its cluster.
func TestMetricsWhileLookingForTheCluster(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			cfg := clusterConfig(t, level)
			cfg.Name, cfg.Expect, cfg.Admin = "n1", 2, simnet.FreeAddr(t)
			ctx, cancel := context.WithCancelCause(t.Context())
			opened := make(chan error)
			go func() {
				_, err := Open(ctx, cfg)
				opened <- err
			}()
			attunetest.Eventually(t, "it says that it is not ready", func() bool {
				resp, err := oneShot(t).Get("http://" + cfg.Admin + "/metrics")
				if err != nil {
					return false // not there yet
				}
				defer resp.Body.Close()
				body, _ := io.ReadAll(resp.Body)
				if resp.StatusCode != http.StatusOK || strings.Contains(string(body), "\nattune_ready 1\n") {
					t.Fatalf("%s\n%s", resp.Status, body)
				}
				return strings.Contains(string(body), "\nattune_ready 0\n") && strings.Contains(string(body), "\nattune_member_up{member=\"n1\"} 1\n") &&
					strings.Contains(string(body), "\nattune_info{level=\""+level.String()+"\",name=\"n1\"")
			})
			stopped := errors.New("stopped")
			cancel(stopped)
			if !errors.Is(<-opened, stopped) {
				t.Error("it does not stop")
			}
		})
	}
}

// One directory for everything, and names that are not UTF-8, cost no metric.
func TestMetricsOfOddNames(t *testing.T) {
	t.Parallel()
	cfg, dir := clusterConfig(t, consistency.Eventual), t.TempDir()
	cfg.Name, cfg.Admin, cfg.DataDir, cfg.Backend = "n\xff", "127.0.0.1:0", dir, "pebble://"+dir+"/?reserve=1GiB"
	m := metrics(t, start(t, cfg))
	if disks := m["attune_disk_reserve_bytes"].GetMetric(); len(disks) != 1 || disks[0].GetGauge().GetValue() != 1<<30 {
		t.Errorf("%v", disks)
	}
	if got := sample(t, m, "attune_ready").GetGauge().GetValue(); got != 1 {
		t.Errorf("attune_ready is %v", got)
	}
	sample(t, m, "attune_member_up", "n\uFFFD")
}
