package peers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
)

// HandleJSON registers the handler of calls whose request and response are JSON.
func HandleJSON[Q, A any](c *cluster.Cluster, kind byte, fn func(context.Context, Q) (A, error)) {
	c.HandleCall(kind, func(ctx context.Context, _ uint64, body []byte) ([]byte, error) {
		var request Q
		if err := json.Unmarshal(body, &request); err != nil {
			return nil, err
		}
		answer, err := fn(ctx, request)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	})
}

// CallAll makes a JSON call to all members concurrently; fn is the local handler. It returns the responses by member
// id, and the joined errors of the members that failed, each with the member's name.
func CallAll[Q, A any](ctx context.Context, c *cluster.Cluster, members []members.Member, kind byte, fn func(context.Context, Q) (A, error), request Q) (map[uint64]A, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	answers, errs := make([]A, len(members)), make([]error, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			if m.ID == c.ID() {
				answers[i], errs[i] = fn(ctx, request)
				return
			}
			raw, err := c.Call(ctx, m.ID, kind, body)
			if err == nil {
				err = json.Unmarshal(raw, &answers[i])
			}
			errs[i] = err
		})
	}
	asking.Wait()
	all := make(map[uint64]A)
	for i, m := range members {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("%s: %w", m.Name, errs[i])
		} else {
			all[m.ID] = answers[i]
		}
	}
	return all, errors.Join(errs...)
}

// LiveMembers returns the controllers that are alive and were admitted, this one included.
func LiveMembers(c *cluster.Cluster) []members.Member {
	return slices.DeleteFunc(c.Members(), func(m members.Member) bool { return !m.Alive || m.Cluster == 0 })
}
