package main

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLogOutputWaitsOnceForAStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const kept, dropped = 16, 5
		line := []byte(strings.Repeat("x", maxLogBacklog/kept-1) + "\n")
		reader, writer := io.Pipe()
		var reports []uint64
		out := &logOutput{to: writer, report: func(lines uint64) { reports = append(reports, lines) }}
		start := time.Now()
		for range kept + dropped {
			_, _ = out.Write(line)
		}
		if waited := time.Since(start); waited != linePatience || out.dropped.Load() != dropped {
			t.Errorf("the lines have waited for %v, and %d were dropped", waited, out.dropped.Load())
		}
		_ = out.Sync()
		_ = out.Sync()
		if waited := time.Since(start); waited != syncPatience {
			t.Errorf("an exit has waited for %v", waited)
		}

		var read bytes.Buffer
		go func() { _, _ = read.ReadFrom(reader) }()
		synctest.Wait()
		_, _ = out.Write([]byte("last\n"))
		writer.Close()
		synctest.Wait()
		if read.String() != strings.Repeat(string(line), kept)+"last\n" {
			t.Errorf("the reader has %d lines", strings.Count(read.String(), "\n"))
		}

		_, _ = out.Write(line) // to a closed pipe
		synctest.Wait()
		if !slices.Equal(reports, []uint64{dropped}) || out.dropped.Load() != dropped+1 {
			t.Errorf("%d lines were dropped, and the reports are %v", out.dropped.Load(), reports)
		}
	})
}

// slowWriter takes a line in each tenth of syncPatience.
type slowWriter struct{}

func (slowWriter) Write(line []byte) (int, error) {
	time.Sleep(syncPatience / 10)
	return len(line), nil
}

func TestLogOutputWaitsForASlowReaderAtTheExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &logOutput{to: slowWriter{}}
		for range 20 {
			_, _ = out.Write([]byte("line\n"))
		}
		time.Sleep(syncPatience * 3 / 2)
		_ = out.Sync()
		out.mu.Lock()
		defer out.mu.Unlock()
		if out.bytes > 0 {
			t.Errorf("%d bytes are not written", out.bytes)
		}
	})
}
