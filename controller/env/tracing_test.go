package env

import (
	"errors"
	"testing"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/otlp"
)

// Traces that wait for the collector survive a change of the sample.
func TestOnlyAnotherEndpointReplacesTheExporter(t *testing.T) {
	cfg := config.Default()
	cfg.TraceEndpoint = "http://127.0.0.1:1" // nothing is traced, so it is not dialed
	e := New(cfg, nil)
	defer e.Close()
	exporterAfter := func(change func(*config.Config)) *otlp.Exporter {
		err := e.Update(func(c *config.Config) error {
			change(c)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return e.Tracing.Current().exporter
	}
	first := e.Tracing.Current().exporter
	if exporterAfter(func(c *config.Config) { c.TraceSample = 1 }) != first {
		t.Error("another sample takes another exporter")
	}
	if exporterAfter(func(c *config.Config) { c.TraceEndpoint += "/other" }) == first {
		t.Error("another endpoint keeps the exporter")
	}
}

func TestFailedUpdateChangesNothing(t *testing.T) {
	e := New(config.Default(), nil)
	defer e.Close()
	before, uploads := e.InUse(), e.Budget.Uploads.Limit()
	err := e.Update(func(c *config.Config) error {
		c.MemoryLimit /= 16
		return errors.ErrUnsupported
	})
	if err == nil || e.InUse() != before || before.MemoryLimit != config.Default().MemoryLimit || e.Budget.Uploads.Limit() != uploads {
		t.Errorf("%v, memory-limit %d", err, e.InUse().MemoryLimit)
	}
}
