package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/attunekv/attune/client/admin"
)

// view is the part of a controller's /api/node that commands use.
type view struct {
	Name, Level string
	Health      string // why the controller does not serve its level; empty if it does
	Connections int64
	Uptime      int64        // seconds
	Members     []memberView // includes the controller itself; empty for a single controller
	Ordered     *struct{ Role, Leader string }
}

// memberView is a controller as reported by another one.
type memberView struct{ Name, State, Role, Listen, Admin string }

// query requests a controller's view.
func query(ctx context.Context, at *admin.Client) (*view, error) {
	v := new(view)
	if _, err := at.GetJSON(ctx, "/api/node", nil, v); err != nil {
		return nil, err
	}
	return v, at.Is(v.Name)
}

// leader returns the name of the leader, "" if it is unknown or the level has none.
func (v *view) leader() string {
	if v.Ordered == nil {
		return ""
	}
	return v.Ordered.Leader
}

func (v *view) member(name string) *memberView {
	i := slices.IndexFunc(v.Members, func(m memberView) bool { return m.Name == name })
	if i < 0 {
		return nil
	}
	return &v.Members[i]
}

// redirect points at to the admin address of the controller called name, and sets at.Controller so that any
// other controller rejects the requests. v is the view of the controller that at addressed before.
func (v *view) redirect(at *admin.Client, name string) error {
	at.Controller = name
	if name == v.Name {
		return nil
	}
	m := v.member(name)
	switch {
	case m == nil:
		return fmt.Errorf("%s, at %s, has no member %s: attune show lists the members", v.Name, at.Addr, name)
	case m.Admin == "" || m.Admin == "-":
		return fmt.Errorf("%s has no admin address: restart it with --admin host:port", name)
	}
	addr, err := admin.Reach(m.Admin, m.Listen, name)
	if err == nil {
		at.Addr = addr
	}
	return err
}
