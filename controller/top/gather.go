package top

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/top/curve"
	"github.com/attunekv/attune/internal/transport/wire"
)

const (
	// gatherTimeout is how long a report waits for a peer.
	gatherTimeout = surveyPatience + time.Second
	// oldSurvey is the age from which a report mentions how old a survey is.
	oldSurvey = time.Minute
)

// ErrUnknownController is returned by [Monitor.Report] for a name that no member has.
var ErrUnknownController = errors.New("the cluster has no such controller")

// question is the request of wire.CallTop.
type question struct {
	Of string `json:"of"` // a controller's name, or empty for all; the others respond only with estimates
}

// part is one controller's share of a report, and the response to wire.CallTop. It is never modified.
type part struct {
	Off         bool             `json:"off,omitempty"`
	Traffic     *traffic         `json:"traffic,omitempty"`
	Survey      *survey          `json:"survey,omitempty"`
	Estimates   []curve.Estimate `json:"estimates,omitempty"` // only from the controller with the simulator
	MemoryLimit int64            `json:"memory_limit"`
}

// AnswerPeers makes the monitor handle the calls of the other controllers of c.
func (m *Monitor) AnswerPeers(c *cluster.Cluster) {
	peers.HandleJSON(c, wire.CallTop, m.ownPart)
	peers.HandleJSON(c, wire.CallAccesses, m.serveAccesses)
}

func (m *Monitor) ownPart(ctx context.Context, q question) (*part, error) {
	s := m.sampler.Load()
	if s == nil {
		return &part{Off: true}, nil
	}
	p := &part{MemoryLimit: m.o.Layout().MemoryLimit}
	if q.Of == "" || q.Of == m.o.Name {
		p.Survey = s.surveyor.get(ctx)
		p.Traffic = s.window.read(time.Now())
	}
	if simulator := s.simulator.Load(); simulator != nil {
		p.Estimates = simulator.Estimates(time.Now())
	}
	return p, nil
}

// members returns the controllers that belong to the cluster, this one included, sorted by name.
func (m *Monitor) members() []members.Member {
	all := []members.Member{{Name: m.o.Name, Self: true, Alive: true}}
	if c := m.o.Cluster(); c != nil {
		all = append(all, slices.DeleteFunc(c.Members(), func(p members.Member) bool { return p.Self || p.Left || p.Cluster == 0 })...)
	}
	slices.SortStableFunc(all, func(a, b members.Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// ask returns the part of a controller, or why there is none.
func (m *Monitor) ask(ctx context.Context, member members.Member, q question) (p *part, missing string) {
	var err error
	switch {
	case member.Self:
		p, err = m.ownPart(ctx, q)
	case member.Alive:
		p = new(part)
		err = call(ctx, m.o.Cluster(), member.ID, wire.CallTop, q, p)
	default:
		return nil, "is down"
	}
	switch {
	case err != nil:
		return nil, "does not respond"
	case p.Off:
		return nil, "has disable-top set"
	}
	return p, ""
}

// Report asks all controllers, and returns the report for the controller named of, or for the cluster if of is empty.
// rows limits the length of each list, and must be from 1 to [MaxRows].
// A controller that does not take part is named in the report.
// The only error is [ErrUnknownController].
func (m *Monitor) Report(ctx context.Context, of string, rows int) (*Report, error) {
	listed := m.members()
	if of != "" && !slices.ContainsFunc(listed, func(p members.Member) bool { return p.Name == of }) {
		return nil, ErrUnknownController
	}
	ctx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	parts, missing := make([]*part, len(listed)), make([]string, len(listed))
	var asking sync.WaitGroup
	for i, member := range listed {
		asking.Go(func() { parts[i], missing[i] = m.ask(ctx, member, question{of}) })
	}
	asking.Wait()

	now := time.Now().UTC()
	var controllers []Controller
	for i, member := range listed {
		if of == "" || member.Name == of {
			controllers = append(controllers, Controller{printable(member.Name), missing[i], parts[i].itemsNote(now)})
		}
	}
	parts = slices.DeleteFunc(parts, func(p *part) bool { return p == nil })
	r := merge(parts, rows)
	r.Time, r.Controllers = now, controllers
	r.addCurves(parts)
	return r, nil
}

// itemsNote returns [Controller.Items] for a part, which may be nil.
func (p *part) itemsNote(now time.Time) string {
	switch {
	case p == nil:
		return ""
	case p.Survey == nil:
		return "is still listing its items"
	case p.Survey.Error != "":
		return "cannot list its items: " + p.Survey.Error
	case now.Sub(p.Survey.Time) >= oldSurvey:
		return fmt.Sprintf("listed its items %v ago", now.Sub(p.Survey.Time).Round(time.Second))
	}
	return ""
}
