package main

import (
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"golang.org/x/term"
)

// newLogger returns the log of a controller or proxy, on standard error, and the number of lines that its reader has not taken.
func newLogger(format string, level zap.AtomicLevel) (log *zap.Logger, dropped *atomic.Uint64) {
	if format == "auto" {
		format = "json"
		if term.IsTerminal(int(os.Stderr.Fd())) {
			format = "console"
		}
	}
	var enc zapcore.Encoder
	if format == "console" {
		cfg := zap.NewDevelopmentEncoderConfig()
		cfg.EncodeLevel = zapcore.CapitalColorLevelEncoder
		enc = zapcore.NewConsoleEncoder(cfg)
	} else {
		cfg := zap.NewProductionEncoderConfig()
		cfg.EncodeTime = zapcore.RFC3339NanoTimeEncoder
		enc = zapcore.NewJSONEncoder(cfg)
	}
	// Otherwise Go ends the process at the first line after the reader of the log has ended.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	out := &logOutput{to: os.Stderr}
	log = zap.New(zapcore.NewCore(enc, out, level))
	out.report = func(lines uint64) {
		log.Error("lines of the log were dropped, as its reader did not take them", zap.Uint64("lines", lines))
	}
	return log, &out.dropped
}

// droppedLinesMetric returns the metric of a proxy for the count of newLogger. It has the name that it has at a controller.
func droppedLinesMetric(dropped *atomic.Uint64) prometheus.Collector {
	desc := prometheus.NewDesc("attune_log_dropped_total", "Log lines that the reader of the log did not take.", nil, nil)
	return prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(dropped.Load()))
	})
}
