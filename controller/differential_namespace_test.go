package controller_test

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/test/simnet"
)

var textFlushWithDelay = regexp.MustCompile(`flush_all +\+?0*[1-9]`)

// mayDelayAFlush matches the one command that a namespace refuses by design.
func mayDelayAFlush(command []byte) bool {
	const header = 24
	if len(command) > header && command[0] == 0x80 {
		isFlush := command[1] == 0x08 || command[1] == 0x18
		return isFlush && len(bytes.Trim(command[header:], "\x00")) > 0
	}
	return textFlushWithDelay.Match(command)
}

// A port with a namespace answers random commands as a plain port does, and they leave all other keys alone.
func TestNamespaceIsTransparent(t *testing.T) {
	t.Parallel()
	var store, probe [][]byte
	for _, prefix := range []string{"", "shop", "shops:", "logins:"} {
		for _, key := range append([]string{"noreply", "bin", strings.Repeat("k", 250-len(prefix))}, scriptKeys...) {
			store = append(store, []byte("set "+prefix+key+" 7 0 2\r\n42\r\n"))
			probe = append(probe, []byte("mg "+prefix+key+" k f t c v\r\n"))
		}
	}
	for _, dialect := range []string{"classic", "meta", "mixed", "binary"} {
		first := firstSeed(t)
		for seed := first; seed < first+uint64(seeds(t, controller.Seeds(12, 60))); seed++ {
			s, pause := newScript(seed, dialect), time.Duration(0)
			if seed%3 == 0 {
				s = brokenScript(seed, dialect)
			}
			for i := range s {
				s[i] = slices.DeleteFunc(s[i], mayDelayAFlush)
			}
			if seed%4 == 1 {
				pause = time.Microsecond
			}
			simnet.Run(t, fmt.Sprint(dialect, " ", seed), func(t *testing.T) {
				must := func(reply []byte, err error) []byte {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
					return reply
				}
				shop := endpoint{t, simnet.FreeAddr(t)}
				all := startNode(t, func(c *controller.Config) { c.Listen = append(c.Listen, shop.addr+"?namespace=shop") })
				must(talk(all, store, 0))
				before := must(talk(all, probe, 0))
				must(talk(all, [][]byte{[]byte("stats reset\r\n")}, 0)) // scripts ask for the counters

				want, got := must(replies(startNode(t, nil), s, pause)), must(replies(shop, s, pause))
				if !bytes.Equal(got, want) {
					t.Errorf("ATTUNE_TEST_SEED=%d: the first server is the plain one\n%.3000q\n%s", seed, s, firstDifference(want, got))
				}
				if after := must(talk(all, probe, 0)); !bytes.Equal(after, before) {
					t.Errorf("ATTUNE_TEST_SEED=%d: keys outside the namespace have changed\n%s", seed, firstDifference(before, after))
				}
			})
		}
	}
}
