package connect

import (
	"context"
	"fmt"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/transport/address"
)

// QuerySummary requests the summary of a controller.
func QuerySummary(ctx context.Context, at *admin.Client) (*status.Summary, error) {
	v := new(status.Summary)
	if _, err := at.GetJSON(ctx, "/api/node", nil, v); err != nil {
		return nil, err
	}
	return v, at.Is(v.Name)
}

// Redirect points at to the admin address of the controller called name, and sets at.Controller so that any
// other controller rejects the requests. v is the summary of the controller that at addressed before.
func Redirect(at *admin.Client, v *status.Summary, name string) error {
	at.Controller = name
	if name == v.Name {
		return nil
	}
	m := v.Member(name)
	switch {
	case m == nil:
		return fmt.Errorf("%s, at %s, has no member %s: attune show lists the members", v.Name, at.Addr, name)
	case m.Admin == "" || m.Admin == "-":
		return fmt.Errorf("%s has no admin address: restart it with --admin host:port", name)
	}
	addr, err := admin.Reach(m.Admin, m.Listen, name)
	if err != nil {
		return err
	}
	_, https := admin.SplitURL(at.Addr)
	if https && !address.Of(addr).IsSocket() { // or the token would go to the peer unencrypted
		addr = "https://" + addr
	}
	at.Addr = addr
	return nil
}
