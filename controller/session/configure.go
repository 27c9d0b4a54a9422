package session

import "cmp"

// configure applies the current settings.
func (s *Session) configure() {
	s.conf = s.env.InUse()
	s.parser.MaxItem = s.conf.MaxItemSize
	s.parser.NoFlush, s.parser.NoDump = s.conf.DisableFlush, s.conf.DisableDumping
	s.parser.NoWatch = s.conf.DisableWatch || s.conf.DisableDumping
	s.exec.Timeout = s.conf.OpTimeout
	s.sampler.tracer = s.env.Tracing.Current()
	s.probe.Attach(s.monitor, s.stripe)
	s.logs = s.keylog.Active()
	if s.isRevoked() {
		s.closing = true
	} else if s.client.user != nil && s.client.logins.Users() != nil {
		s.setUser(cmp.Or(s.client.logins.Users().Now(s.client.user), s.client.user)) // after a further reload, configure is called again
	}
}

// IsRevokedApplication reports whether the client is an application whose login is revoked. Any other user may have left auth-file
// by mistake, and be back before the next command.
func (s *Session) IsRevokedApplication() bool {
	return s.client.user != nil && s.client.user.Namespace != "" && s.isRevoked()
}

// isRevoked reports whether auth-file no longer admits the client: its user is gone, or the file has begun to require a login.
func (s *Session) isRevoked() bool {
	switch users := s.client.logins.Users(); {
	case users == nil:
		return false
	case s.client.user == nil:
		return !s.parser.Locked() && !users.Anonymous()
	default:
		return users.Now(s.client.user) == nil
	}
}
