package upstream

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net/url"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/reload"
)

// A roster outlasts a reload in the handover, and a restart in a file of the state directory. Both have a [reload.Roster].

// rosterFile returns the name of that file. It has the version of the format, so a release leaves the files of a later one alone.
func (ch *Chooser) rosterFile() string { return "members-1@" + url.QueryEscape(ch.o.Listen) }

// saveRoster returns nil if the port knows no members.
func (ch *Chooser) saveRoster() *reload.Roster {
	r := ch.roster.Load()
	if len(r.members) == 0 {
		return nil
	}
	saved := &reload.Roster{Settings: ch.o.Controllers, ID: r.id, Retired: r.retired}
	for _, e := range r.members {
		saved.Members = append(saved.Members, e.save())
	}
	return saved
}

// restoreRoster takes over a roster, which may be nil. It does not if an address has left the settings, as these may now mean another cluster.
func (ch *Chooser) restoreRoster(saved *reload.Roster) {
	hasLeft := func(addr string) bool { return !slices.Contains(ch.o.Controllers, addr) }
	if !ch.o.Learns || saved == nil || slices.ContainsFunc(saved.Settings, hasLeft) {
		return
	}
	r := &roster{id: saved.ID, retired: saved.Retired}
	for _, m := range saved.Members {
		r.members = append(r.members, endpoint{m.Address, m.IP})
	}
	ch.dialer.sortByPreference(r.members)
	ch.roster.Store(r)
}

// readRoster takes over the roster of an earlier process.
func (ch *Chooser) readRoster() {
	if ch.o.Files == nil {
		return
	}
	text, err := ch.o.Files.ReadFile(ch.rosterFile())
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var saved *reload.Roster
	if err == nil {
		saved, err = parseRoster(text)
	}
	if err != nil {
		ch.o.Log.Warn("cannot read the members of the cluster from state-dir", zap.String("file", ch.rosterFile()), zap.Error(err))
	}
	ch.restoreRoster(saved)
}

func parseRoster(text []byte) (*reload.Roster, error) {
	saved := new(reload.Roster)
	if err := json.Unmarshal(text, saved); err != nil {
		return nil, err
	}
	if saved.ID == 0 || len(saved.Settings) == 0 || len(saved.Members) > protocol.MaxMembers {
		return nil, errors.New("it is no list of members")
	}
	for _, m := range saved.Members {
		plain := protocol.Member{Address: strings.TrimPrefix(m.Address, address.TLSPrefix), IP: m.IP}
		if err := plain.Check(); err != nil {
			return nil, err
		}
	}
	return saved, nil
}

// StoreRosters keeps the file up to date until ctx ends. It needs [ChooserOptions.Files], and a goroutine of its own, so that a disk that hangs holds up nothing else.
func (ch *Chooser) StoreRosters(ctx context.Context) {
	for isFailing := false; ; {
		err := ch.storeRoster()
		if err != nil && !isFailing {
			ch.o.Log.Warn("cannot store the members of the cluster in state-dir, so a restart may forget them", zap.Error(err))
		}
		isFailing = err != nil
		var again <-chan time.Time
		if isFailing {
			again = time.After(probeEvery)
		}
		select {
		case <-ch.mustStore:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

func (ch *Chooser) storeRoster() error {
	var text []byte
	if saved := ch.saveRoster(); saved != nil {
		// Each process has another order of preference, which is no reason to write.
		slices.SortFunc(saved.Members, func(a, b reload.Controller) int { return cmp.Compare(a.Address+a.IP, b.Address+b.IP) })
		text, _ = json.Marshal(saved) // all of its fields can be encoded
	}
	dir := ch.o.Files
	if stored, _ := dir.ReadFile(ch.rosterFile()); bytes.Equal(stored, text) { // one that cannot be read is replaced
		return nil
	}
	return dir.ReplaceFile(ch.rosterFile(), text)
}
