package kvadapter_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter"
)

// writeLarge stores a value of each size in one batch, under the keys 0, 1 and so on.
func writeLarge(t *testing.T, b kvadapter.Backend, sizes ...int) (writes []kvadapter.Write, errs []error) {
	for i, size := range sizes {
		writes = append(writes, kvadapter.Write{Key: mkey(fmt.Sprint(i)), Record: mrec(1, strings.Repeat(fmt.Sprint(i%10), size))})
	}
	errs = make([]error, len(writes))
	b.(kvadapter.Batcher).WriteMulti(t.Context(), writes, errs)
	return writes, errs
}

func TestLargeValuesOfABatchHaveTheirOwnOutcomes(t *testing.T) {
	_, addr := startMemcached(t)
	b := openMemcached(t, addr, "?timeout=2m")
	const tooLarge = 2
	writes, errs := writeLarge(t, b, kvadapter.Large, 100_000, 1<<20, 900<<10, 900<<10, kvadapter.Large)
	mustFail(t, errs[tooLarge], kvadapter.ErrTooLarge)
	for i, w := range writes {
		if i == tooLarge {
			continue
		}
		if errs[i] != nil {
			t.Errorf("value %d: %v", i, errs[i])
		}
		mustGet(t, b, string(w.Key.Text), w.Record)
	}
}

func TestLargeValueThatEndsTheConnectionFailsAlone(t *testing.T) {
	t.Parallel()
	const fatalKey = "2"
	l := listen(t)
	serveEach(t, l, func(nc net.Conn) {
		in := bufio.NewReader(nc)
		for {
			line, _ := in.ReadString('\n')
			var key string
			var flags, exptime, size int
			if _, err := fmt.Sscanf(line, "set %s %d %d %d", &key, &flags, &exptime, &size); err != nil || key == fatalKey {
				return
			}
			in.Discard(size + len("\r\n"))
			io.WriteString(nc, "STORED\r\n")
		}
	})
	b := openMemcached(t, l.Addr().String(), "?timeout=2m")
	writes, errs := writeLarge(t, b, 100_000, 100_000, 100_000, 100_000, 100_000, 100_000)
	for i, w := range writes {
		if wantFailure := string(w.Key.Text) == fatalKey; errors.Is(errs[i], kvadapter.ErrUnavailable) != wantFailure {
			t.Errorf("value %d: %v", i, errs[i])
		}
	}
}

// Writers wait for a server until it counts as down. That must not take a timeout for each of several batches.
func TestOneBatchOfLargeValuesShowsThatAServerHangs(t *testing.T) {
	t.Parallel()
	l := listen(t)
	serveEach(t, l, func(nc net.Conn) { io.Copy(io.Discard, nc) })
	b := openMemcached(t, l.Addr().String(), "?timeout=100ms")
	_, errs := writeLarge(t, b, 100_000, 100_000, 100_000)
	for _, err := range errs {
		mustFail(t, err, kvadapter.ErrUnavailable, "within 100ms")
	}
	if down := mstat(t, b, "server_0_down"); down != 1 {
		t.Error("the server does not count as down")
	}
}
