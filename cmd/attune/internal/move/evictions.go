package move

import (
	"context"
	"strconv"
	"strings"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/servers/stat"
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
			name, digits, isStat := stat.Parse(line)
			if name == "evictions" {
				parsed, err := strconv.ParseInt(digits, 10, 64)
				n, known = parsed, err == nil
			}
			return isStat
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

// WatchImportEvictions returns a function that reports how many items the cluster at servers has evicted since this
// call, in the keyspaces that can hold keys with prefix. That is the highest count of any controller: with shards, each
// one evicts different items.
func WatchImportEvictions(ctx context.Context, access client.Access, prefix string, servers ...string) func() int64 {
	all := []func() int64{watchController(ctx, access, prefix, servers...)}
	c := client.New(servers...)
	defer c.Close()
	c.Access = access
	if s, _, err := connect.QueryCluster(ctx, c); err == nil && s.Own.Sharded {
		for _, member := range s.Own.Members {
			if member.State == status.Ready {
				all = append(all, watchController(ctx, access, prefix, member.Listen))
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
func watchController(ctx context.Context, access client.Access, prefix string, servers ...string) func() int64 {
	if prefix == "" {
		return watchEvictions(ctx, access, servers...)
	}
	return watchCounter(func() (n int64, known bool) {
		c := client.New(servers...)
		defer c.Close()
		c.Timeout, c.Access = retryTimeout, access
		s, _, err := connect.QueryCluster(ctx, c)
		if err != nil {
			return 0, false
		}
		around, _ := s.Own.KeyspaceAround(prefix)
		for _, k := range s.Own.Keyspaces {
			if k.Prefix == around || strings.HasPrefix(k.Prefix, prefix) {
				n += k.Evicted
			}
		}
		return n, true
	})
}
