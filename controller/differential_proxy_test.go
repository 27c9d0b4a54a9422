package controller_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simnet"
)

// A client cannot tell by the replies whether a proxy is in between, also if its commands are broken or arrive in pieces.
func TestProxyIsTransparent(t *testing.T) {
	t.Parallel()
	for _, dialect := range []string{"classic", "meta", "mixed", "binary"} {
		first := firstSeed(t)
		for seed := first; seed < first+uint64(seeds(t, controller.Seeds(8, 60))); seed++ {
			s, pause := newScript(seed, dialect), time.Duration(0)
			if seed%2 == 0 {
				s = brokenScript(seed, dialect)
			}
			if seed%4 == 1 {
				pause = time.Microsecond
			}
			simnet.Run(t, fmt.Sprint(dialect, " ", seed), func(t *testing.T) {
				proxied := controller.StartProxy(t, proxy.Options{}, startNode(t, nil).addr)
				want, err := replies(startNode(t, nil), s, pause)
				if err != nil {
					t.Fatal(err)
				}
				got, err := replies(endpoint{t, proxied}, s, pause)
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("ATTUNE_TEST_SEED=%d: %v; the first server is the plain one\n%.3000q\n%s", seed, err, s, firstDifference(want, got))
				}
			})
		}
	}
}
