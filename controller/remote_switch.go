package controller

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
)

// At causal and eventual a connection may change to another replica of a shard only if that has all which
// the connection has written or read at the former one. Its controller asks the new holder before it sends
// the commands. If the holder cannot be sure, the connection is closed: a new one has no history.

// switchRequest is an element of the request of callSwitch.
type switchRequest struct {
	Shard int `json:"shard"`
	// From and Until are those of the connection's position.
	From  uint64 `json:"from"`
	Until int64  `json:"until"`
}

// switchVerdict is an element of the response.
type switchVerdict string

const (
	switchAllowed switchVerdict = "allowed"
	switchRefused switchVerdict = "refused"
	switchNotHere switchVerdict = "not here" // the controller has no replica that serves
)

// switchHolder prepares parts for a holder. It returns those that may be sent there, and those that need
// another holder. It has failed the rest.
func (rt *router) switchHolder(ctx context.Context, to uint64, parts []*part) (allowed, left []*part) {
	var requests []switchRequest
	for _, p := range parts {
		if p.at.usedAnother(to) {
			requests = append(requests, switchRequest{p.number, p.at.holder, p.at.until})
		}
	}
	if requests == nil {
		return parts, nil
	}
	verdicts, err := rt.askSwitch(ctx, to, requests)
	if errors.Is(err, cluster.ErrNoHandler) {
		return parts, nil // an earlier release catches up when it gets the commands
	}
	if err != nil || len(verdicts) != len(requests) {
		return nil, parts
	}
	for _, p := range parts {
		if !p.at.usedAnother(to) {
			allowed = append(allowed, p)
			continue
		}
		switch verdicts[0] {
		case switchAllowed:
			p.switchesTo = to
			allowed = append(allowed, p)
		case switchRefused:
			p.moved = true
			p.fail(errMoved)
		default:
			left = append(left, p)
		}
		verdicts = verdicts[1:]
	}
	return allowed, left
}

func (rt *router) askSwitch(ctx context.Context, to uint64, requests []switchRequest) (verdicts []switchVerdict, err error) {
	if to == rt.id {
		return rt.serveSwitch(ctx, requests)
	}
	body, err := json.Marshal(requests)
	if err != nil {
		return nil, err
	}
	answer, err := rt.c.CallWhileResponding(ctx, to, callSwitch, body, time.Time{})
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(answer, &verdicts)
	return verdicts, err
}

// serveSwitch answers callSwitch.
func (rt *router) serveSwitch(ctx context.Context, requests []switchRequest) ([]switchVerdict, error) {
	if len(requests) > len(rt.routes.Load().local)+batchSize {
		return nil, errBadRequest
	}
	verdicts := slices.Repeat([]switchVerdict{switchNotHere}, len(requests))
	var catching sync.WaitGroup
	for i, q := range requests {
		sh := rt.routes.Load().here(q.Shard)
		if sh == nil || !sh.gossips() || rt.env.draining.Load() {
			continue
		}
		catching.Go(func() {
			verdicts[i] = switchRefused
			if rt.catchUp(ctx, sh, q.From, q.Until) {
				verdicts[i] = switchAllowed
			}
		})
	}
	catching.Wait()
	return verdicts, nil
}

// catchUp reports whether a local replica has all that the replica of the controller before had at a time of
// its clock. It fetches what is missing from those that respond.
func (rt *router) catchUp(ctx context.Context, sh *shard, before uint64, until int64) bool {
	g, _ := sh.gossiping()
	if g.Covers(before, until) {
		return true
	}
	if m, _ := rt.c.Member(before); m.Left || rt.c.Responds(before) {
		// The rest of op-timeout is for the other way, and for the command.
		if awaitBarrier(ctx, rt.env.inUse().OpTimeout/2, func(c *attune.Call) bool { return g.CatchUp(c, m.Name) }) == nil {
			return true
		}
	}
	return g.AwaitCover(ctx, before, until)
}
