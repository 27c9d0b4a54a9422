package upstream

import (
	"bufio"
	"context"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/protocol"
)

// A port learns the members of its cluster from its current controller. The settings have the last word: what the port has learned
// counts only while no controller of the settings serves another cluster. See docs/design/proxy.md.

// learn keeps the roster up to date until ctx ends.
func (ch *Chooser) learn(ctx context.Context) {
	for isFailing := false; ; {
		select {
		case <-ch.rosterIsStale:
		case <-ctx.Done():
			return
		}
		ch.mu.Lock()
		isContradicted, source := ch.isContradictedLocked(), ch.sourceLocked()
		ch.mu.Unlock()
		switch {
		case isContradicted:
			ch.o.Log.Info("forgetting the members of the cluster, as a controller of the settings does not confirm that it belongs to it")
			ch.setRoster(new(roster))
		case source != nil:
			err := ch.learnFrom(ctx, source)
			if err != nil && !isFailing && ctx.Err() == nil {
				ch.o.Log.Warn("cannot get the members of the cluster", zap.Stringer("controller", source), zap.Error(err))
			}
			isFailing = err != nil
			sleep.For(ctx, probePause)
		}
	}
}

func (ch *Chooser) setRoster(r *roster) {
	ch.roster.Store(r)
	sleep.Wake(ch.mustRelist)
	sleep.Wake(ch.mustStore)
}

// needsLearningLocked reports whether learn has something to do.
func (ch *Chooser) needsLearningLocked() bool {
	return ch.o.Learns && (ch.isContradictedLocked() || ch.sourceLocked() != nil)
}

// isContradictedLocked reports whether the roster is to be forgotten.
func (ch *Chooser) isContradictedLocked() bool {
	id := ch.roster.Load().id
	return id != 0 && !ch.settingsAgreeLocked(id)
}

// settingsAgreeLocked reports whether all controllers of the settings that are ready announce an id. One of release 0.10.0 announces none.
func (ch *Chooser) settingsAgreeLocked(id uint64) bool {
	return !slices.ContainsFunc(ch.controllers, func(c *Controller) bool {
		n := c.latest()
		return !c.isLearned.Load() && n.state.isReady() && n.id != id
	})
}

// sourceLocked returns the current controller if it has other members than the roster, and would list them. Otherwise it returns nil.
// One that is in a minority may not know all members.
func (ch *Chooser) sourceLocked() *Controller {
	c, r := ch.current.Load(), ch.roster.Load()
	if c == nil {
		return nil
	}
	n := c.latest()
	differs := n.id != r.id || n.members != r.version
	mayAsk := n.logins != protocol.RequiredLogins || ch.dialer.hasOwnLogin()
	if n.state == ready && n.id != 0 && differs && mayAsk && ch.settingsAgreeLocked(n.id) {
		return c
	}
	return nil
}

// learnFrom replaces the roster by the list of a controller.
func (ch *Chooser) learnFrom(ctx context.Context, source *Controller) error {
	list, err := source.fetchMembers(ctx)
	if err != nil {
		return err
	}
	former, r := ch.roster.Load(), &roster{id: list.ID, version: list.Version, isLinearizable: list.Linearizable}
	r.members = ch.reachable(source, &list)
	ch.dialer.sortByPreference(r.members)
	for _, addr := range ch.o.Controllers {
		e := endpoint{addr: addr}
		e.ip = string(e.server().Host()) // a name is at no endpoint
		wasMember := former.has(e) || slices.Contains(former.retired, addr)
		if wasMember && len(r.members) > 0 && !r.has(e) {
			r.retired = append(r.retired, addr)
		}
	}
	switch {
	case r.id == former.id && slices.Equal(r.members, former.members):
	case len(r.members) == 0:
		ch.o.Log.Info("using only the controllers of the settings, as the cluster lists them at other addresses", zap.Any("members", list.Members))
	default:
		ch.o.Log.Info("learned the members of the cluster", zap.Int("members", len(r.members)), zap.Strings("removed", r.retired))
	}
	ch.setRoster(r)
	return nil
}

func (c *Controller) fetchMembers(ctx context.Context) (protocol.MemberList, error) {
	ctx, cancel := context.WithTimeout(ctx, reconnectAfter)
	defer cancel()
	conn, err := c.Open(ctx, Login{})
	if err != nil {
		return protocol.MemberList{}, err
	}
	defer conn.Abort()
	defer context.AfterFunc(ctx, conn.Abort)()
	_, _ = conn.Write([]byte(protocol.MembersCommand)) // if it fails, so does the read
	lines := bufio.NewScanner(conn)
	lines.Buffer(nil, protocol.MaxMemberList)
	if !lines.Scan() && lines.Err() != nil {
		return protocol.MemberList{}, lines.Err()
	}
	return protocol.ParseMemberList(lines.Bytes())
}

// reachable returns the members in a list of source that the port may connect to. There are none unless the port reaches some controller at the
// address in the list, and with TLS by the same name. Behind NAT, a relay or a load balancer, these addresses may belong to anybody.
func (ch *Chooser) reachable(source *Controller, list *protocol.MemberList) (all []endpoint) {
	tls, _ := address.CutTLS(source.addr)
	for _, m := range list.Members {
		e := endpoint{tls + m.Address, m.IP}
		isOfOtherMachine := address.Host(e.ip).IsLoopback() && !address.Host(source.ip).IsLoopback()
		if !isOfOtherMachine && !slices.ContainsFunc(all, e.isAt) {
			all = append(all, e)
		}
	}
	isAsListed := func(c *Controller) bool {
		i := slices.IndexFunc(all, c.isAt)
		if i < 0 || c.latest().id != list.ID {
			return false
		}
		return tls == "" || strings.EqualFold(all[i].addr, c.addr)
	}
	if !slices.ContainsFunc(ch.All(), isAsListed) {
		return nil
	}
	return all
}
