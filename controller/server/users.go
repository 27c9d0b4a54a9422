package server

import (
	"context"
	"errors"
	"time"

	"github.com/attunekv/attune/internal/access/users"
)

// OpenUsers reads the auth-file, if there is one, and again whenever it changes.
func (srv *Server) OpenUsers(context.Context) error {
	err := srv.logins.Open(srv.env.Config.AuthFile, srv.env.Log, func() {
		srv.noteApplications()
		srv.env.Refresh()
		if srv.env.Opened.Load() { // there are loops, and they may have idle connections to close
			srv.wakeLoops()
		}
	})
	srv.noteApplications()
	return err
}

func (srv *Server) noteApplications() {
	srv.env.HasApplications.Store(srv.logins.Users() != nil && srv.logins.Users().HasApplications())
}

// UsersDigest returns [users.Users.Digest], or "" without an auth-file.
func (srv *Server) UsersDigest() string {
	if srv.logins.Users() == nil {
		return ""
	}
	return srv.logins.Users().Digest()
}

// Issue returns a new login for an application: see [users.Users.Issue].
func (srv *Server) Issue(application string) (users.Issued, error) {
	switch all := srv.logins.Users(); {
	case all == nil:
		return users.Issued{}, errors.New("an application needs a login, so the controllers need auth-file: see docs/topics/security.md")
	case all.Anonymous() && srv.env.InUse().AdminTokenFile == "": // a stranger's login would outlast the line anonymous
		return users.Issued{}, errors.New("while auth-file has the line anonymous, logins are issued only to operators with a token: set admin-token-file")
	default:
		return all.Issue(application, time.Now())
	}
}

// FailingLogins returns the users whose logins keep failing, each with the sorted hosts that they come from. The host of a unix
// socket is empty.
func (srv *Server) FailingLogins() map[string][]string {
	return srv.logins.Failing()
}
