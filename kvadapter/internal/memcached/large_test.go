package memcached_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
)

// writeLarge stores a value of each size in one batch, under the keys 0, 1 and so on.
func writeLarge(t *testing.T, b kvadapter.Backend, sizes ...int) (writes []kvadapter.Write, errs []error) {
	for i, size := range sizes {
		writes = append(writes, kvadapter.Write{Key: kvtest.Key(fmt.Sprint(i)), Record: kvtest.Record(1, strings.Repeat(fmt.Sprint(i%10), size))})
	}
	errs = make([]error, len(writes))
	b.(kvadapter.Batcher).WriteMulti(t.Context(), writes, errs)
	return writes, errs
}

func TestLargeValuesOfABatchHaveTheirOwnOutcomes(t *testing.T) {
	_, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	const tooLarge = 2
	writes, errs := writeLarge(t, b, kvadapter.Large, 100_000, 1<<20, 900<<10, 900<<10, kvadapter.Large)
	kvtest.MustFail(t, errs[tooLarge], kvadapter.ErrTooLarge)
	for i, w := range writes {
		if i == tooLarge {
			continue
		}
		if errs[i] != nil {
			t.Errorf("value %d: %v", i, errs[i])
		}
		kvtest.MustGet(t, b, string(w.Key.Text), w.Record)
	}
}

// A proxy may read the next large set of a connection only when its server has answered the one before. This one
// answers none before it has all.
func TestLargeValuesOfABatchDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	const values = 10
	var arrived atomic.Int64
	allArrived, l := make(chan struct{}), kvtest.Listen(t)
	kvtest.ServeEach(t, l, func(nc net.Conn) {
		in := bufio.NewReader(nc)
		line, _ := in.ReadString('\n')
		var key string
		var flags, exptime, size int
		if _, err := fmt.Sscanf(line, "set %s %d %d %d", &key, &flags, &exptime, &size); err != nil {
			return
		}
		in.Discard(size + len("\r\n"))
		if arrived.Add(1) == values {
			close(allArrived)
		}
		select {
		case <-allArrived:
			io.WriteString(nc, "STORED\r\n")
		case <-t.Context().Done():
		}
	})
	b := kvtest.OpenMemcached(t, l.Addr().String(), "?timeout=2m")
	_, errs := writeLarge(t, b, slices.Repeat([]int{kvadapter.Large}, values)...)
	if err := errors.Join(errs...); err != nil {
		t.Error(err)
	}
}
