package main

import (
	"bytes"
	"context"
	"strconv"
	"strings"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/status"
)

// watchEvictions returns a function that reports how many items a server has evicted since this call. It
// queries the first of servers that responds. The count is 0 if the server has no such statistic, as with a
// proxy.
func watchEvictions(ctx context.Context, access client.Access, servers ...string) func() int64 {
	return watchCounter(func() (n int64, known bool) {
		c := client.New(servers...)
		defer c.Close()
		c.Timeout, c.Access = retryTimeout, access
		_ = c.Raw(ctx, []byte("stats\r\n"), func(line, _ []byte) bool {
			if digits, ok := bytes.CutPrefix(line, []byte("STAT evictions ")); ok {
				parsed, err := strconv.ParseInt(string(digits), 10, 64)
				n, known = parsed, err == nil
			}
			return bytes.HasPrefix(line, []byte("STAT "))
		})
		return n, known
	})
}

// watchCounter returns a function that reports by how much a counter has grown since this call, or 0 if read does not
// know the counter.
func watchCounter(read func() (n int64, known bool)) func() int64 {
	before, known := read()
	return func() int64 {
		if !known {
			return 0
		}
		after, _ := read()
		return max(after-before, 0)
	}
}

// watchEvictions is like the function [watchEvictions], but reports the highest count of any controller. With
// shards, each controller evicts different items.
func (m *importer) watchEvictions(ctx context.Context) func() int64 {
	all := []func() int64{m.watchController(ctx, m.servers...)}
	c := client.New(m.servers...)
	defer c.Close()
	c.Access = m.access
	if s, _, err := queryCluster(ctx, c); err == nil && s.Own.Sharded {
		for _, member := range s.Own.Members {
			if member.State == status.Ready {
				all = append(all, m.watchController(ctx, member.Listen))
			}
		}
	}
	return func() (most int64) {
		for _, evictions := range all {
			most = max(most, evictions())
		}
		return most
	}
}

// watchController is like the function [watchEvictions], but omits keyspaces that cannot hold an imported item.
func (m *importer) watchController(ctx context.Context, servers ...string) func() int64 {
	prefix := string(m.fleet.Namespace)
	if prefix == "" {
		return watchEvictions(ctx, m.access, servers...)
	}
	return watchCounter(func() (n int64, known bool) {
		c := client.New(servers...)
		defer c.Close()
		c.Timeout, c.Access = retryTimeout, m.access
		s, _, err := queryCluster(ctx, c)
		if err != nil {
			return 0, false
		}
		around, _ := keyspaceAround(&s.Own, prefix)
		for _, k := range s.Own.Keyspaces {
			if k.Prefix == around || strings.HasPrefix(k.Prefix, prefix) {
				n += k.Evicted
			}
		}
		return n, true
	})
}
