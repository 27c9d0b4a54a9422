package upstream

import (
	"errors"

	"github.com/attunekv/attune/client"
)

// Login is what a controller knows of a link before its first command.
type Login struct {
	User, Password string // empty unless the client has logged in
	Binary         bool
}

// IsRejection reports whether err says that a login is not valid.
func IsRejection(err error) bool {
	_, rejected := errors.AsType[*client.LoginError](err)
	return rejected
}
