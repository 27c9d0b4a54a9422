package proxy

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

// roster is what a port has learned. It is replaced, and never changed. The zero value is that of a port that has learned nothing.
type roster struct {
	id      uint64     // what the members announce
	version uint64     // of their list; 0 if the roster is from an earlier program
	members []endpoint // in the order of preference
	// isLinearizable is [protocol.MemberList.Linearizable]. It is false if the roster is from an earlier program.
	isLinearizable bool
	// retired are the IP addresses of the settings that were members, and are no longer. Their machines may have other uses by now.
	retired []string
}

func (r *roster) has(e endpoint) bool { return slices.ContainsFunc(r.members, e.isAt) }

// isAt reports whether two endpoints are the same TCP port, by whichever name.
func (e endpoint) isAt(other endpoint) bool {
	ip := address.Host(e.ip).IP()
	return ip.IsValid() && ip == address.Host(other.ip).IP() && e.server().Port() == other.server().Port()
}

func (e endpoint) server() address.Address {
	at, _, _ := address.ParseServer(e.addr) // the settings and the lists of members are validated
	return at
}

// learn keeps the roster up to date until ctx ends.
func (pt *port) learn(ctx context.Context) {
	for isFailing := false; ; {
		select {
		case <-pt.rosterIsStale:
		case <-ctx.Done():
			return
		}
		pt.mu.Lock()
		isContradicted, source := pt.isContradictedLocked(), pt.sourceLocked()
		pt.mu.Unlock()
		switch {
		case isContradicted:
			pt.log.Info("forgetting the members of the cluster, as a controller of the settings does not confirm that it belongs to it")
			pt.setRoster(new(roster))
		case source != nil:
			err := pt.learnFrom(ctx, source)
			if err != nil && !isFailing && ctx.Err() == nil {
				pt.log.Warn("cannot get the members of the cluster", zap.Stringer("controller", source), zap.Error(err))
			}
			isFailing = err != nil
			sleep.For(ctx, probePause)
		}
	}
}

func (pt *port) setRoster(r *roster) {
	pt.roster.Store(r)
	sleep.Wake(pt.mustRelist)
	sleep.Wake(pt.mustStore)
}

// needsLearningLocked reports whether learn has something to do.
func (pt *port) needsLearningLocked() bool {
	return pt.learns && (pt.isContradictedLocked() || pt.sourceLocked() != nil)
}

// isContradictedLocked reports whether the roster is to be forgotten.
func (pt *port) isContradictedLocked() bool {
	id := pt.roster.Load().id
	return id != 0 && !pt.settingsAgreeLocked(id)
}

// settingsAgreeLocked reports whether all controllers of the settings that are ready announce an id. One of release 0.10.0 announces none.
func (pt *port) settingsAgreeLocked(id uint64) bool {
	return !slices.ContainsFunc(pt.controllers, func(c *controller) bool {
		n := c.latest()
		return !c.isLearned.Load() && n.state.isReady() && n.id != id
	})
}

// sourceLocked returns the current controller if it has other members than the roster, and would list them. Otherwise it returns nil.
// One that is in a minority may not know all members.
func (pt *port) sourceLocked() *controller {
	c, r := pt.current.Load(), pt.roster.Load()
	if c == nil {
		return nil
	}
	n := c.latest()
	differs := n.id != r.id || n.members != r.version
	mayAsk := n.logins != protocol.RequiredLogins || pt.proxy.o.Access.User != ""
	if n.state == ready && n.id != 0 && differs && mayAsk && pt.settingsAgreeLocked(n.id) {
		return c
	}
	return nil
}

// learnFrom replaces the roster by the list of a controller.
func (pt *port) learnFrom(ctx context.Context, source *controller) error {
	list, err := source.fetchMembers(ctx)
	if err != nil {
		return err
	}
	former, r := pt.roster.Load(), &roster{id: list.ID, version: list.Version, isLinearizable: list.Linearizable}
	r.members = pt.reachable(source, &list)
	pt.proxy.sortByPreference(r.members)
	for _, addr := range pt.addrs {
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
		pt.log.Info("using only the controllers of the settings, as the cluster lists them at other addresses", zap.Any("members", list.Members))
	default:
		pt.log.Info("learned the members of the cluster", zap.Int("members", len(r.members)), zap.Strings("removed", r.retired))
	}
	pt.setRoster(r)
	return nil
}

func (c *controller) fetchMembers(ctx context.Context) (protocol.MemberList, error) {
	ctx, cancel := context.WithTimeout(ctx, reconnectAfter)
	defer cancel()
	l, err := openLink(ctx, c, login{})
	if err != nil {
		return protocol.MemberList{}, err
	}
	defer l.close()
	defer context.AfterFunc(ctx, func() { l.socket.Close() })()
	_, _ = l.conn.Write([]byte(protocol.MembersCommand)) // if it fails, so does the read
	lines := bufio.NewScanner(l.conn)
	lines.Buffer(nil, protocol.MaxMemberList)
	if !lines.Scan() && lines.Err() != nil {
		return protocol.MemberList{}, lines.Err()
	}
	return protocol.ParseMemberList(lines.Bytes())
}

// reachable returns the members in a list of source that the port may connect to. There are none unless the port reaches some controller at the
// address in the list, and with TLS by the same name. Behind NAT, a relay or a load balancer, these addresses may belong to anybody.
func (pt *port) reachable(source *controller, list *protocol.MemberList) (all []endpoint) {
	tls, _ := address.CutTLS(source.addr)
	for _, m := range list.Members {
		e := endpoint{tls + m.Address, m.IP}
		isOfOtherMachine := address.Host(e.ip).IsLoopback() && !address.Host(source.ip).IsLoopback()
		if !isOfOtherMachine && !slices.ContainsFunc(all, e.isAt) {
			all = append(all, e)
		}
	}
	isAsListed := func(c *controller) bool {
		i := slices.IndexFunc(all, c.isAt)
		if i < 0 || c.latest().id != list.ID {
			return false
		}
		return tls == "" || strings.EqualFold(all[i].addr, c.addr)
	}
	if !slices.ContainsFunc(pt.all(), isAsListed) {
		return nil
	}
	return all
}
