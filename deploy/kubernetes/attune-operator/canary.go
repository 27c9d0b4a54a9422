package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
	"github.com/spf13/cobra"
)

// Each connection returns to a key after 5 s, by which time its last write has propagated at any consistency level.
const (
	canaryConns = 8
	canaryKeys  = 250
	canaryPace  = 20 * time.Millisecond
)

func newCanaryCommand() *cobra.Command {
	var c canary
	cmd := &cobra.Command{
		Use:   "canary HOST:PORT",
		Short: "Send a light load, and count failed requests and lost writes",
		Long: `Canary sends up to 800 requests a second on 8 connections, for 2,000 keys that begin with
"canary:", and reads every write back 5 s later. Each second it prints these totals:

  requests
  retried    failed at the first attempt: the errors of a client that does not retry
  failed     failed at the second attempt, too
  lost       reads that missed, or returned less than the last acknowledged write`,
		Args: cobra.ExactArgs(1),
		Run: func(cmd *cobra.Command, args []string) {
			for i := range canaryConns {
				go c.run(cmd.Context(), args[0], i)
			}
			for cmd.Context().Err() == nil {
				time.Sleep(time.Second)
				fmt.Printf("requests %d retried %d failed %d lost %d\n", c.requests.Load(), c.retried.Load(), c.failed.Load(), c.lost.Load())
			}
		},
	}
	cmd.Flags().DurationVar(&c.lifetime, "lifetime", 0, "replace connections of this age (default: keep them)")
	return cmd
}

type canary struct {
	lifetime                        time.Duration
	requests, retried, failed, lost atomic.Int64
}

// run writes increasing numbers to the keys of one connection.
func (c *canary) run(ctx context.Context, addr string, conn int) {
	mc, opened := memcache.New(addr), time.Now()
	mc.Timeout = 3 * time.Second
	var acknowledged [canaryKeys]int
	for n, tick := 1, time.Tick(canaryPace); ctx.Err() == nil; n++ {
		<-tick
		if c.lifetime > 0 && time.Since(opened) > c.lifetime {
			mc.Close() // the next request connects again
			opened = time.Now()
		}
		key, want, have := fmt.Sprintf("canary:%d:%d", conn, n%canaryKeys), &acknowledged[n%canaryKeys], 0
		read := c.request(func() error {
			item, err := mc.Get(key)
			if err == nil {
				have, err = strconv.Atoi(string(item.Value))
			}
			return err
		})
		if read && have < *want {
			c.lost.Add(1)
			log.Printf("%s is %d, but %d was acknowledged", key, have, *want)
		}
		if c.request(func() error {
			return mc.Set(&memcache.Item{Key: key, Value: []byte(strconv.Itoa(n)), Expiration: 24 * 60 * 60})
		}) {
			*want = n
		}
	}
}

// request makes up to two attempts, and reports whether one succeeded.
func (c *canary) request(attempt func() error) bool {
	c.requests.Add(1)
	for _, failures := range []*atomic.Int64{&c.retried, &c.failed} {
		err := attempt()
		if err == nil || errors.Is(err, memcache.ErrCacheMiss) {
			return true
		}
		failures.Add(1)
		log.Print(err)
	}
	return false
}
