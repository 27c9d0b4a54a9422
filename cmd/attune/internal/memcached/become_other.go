//go:build !unix

package memcached

import "errors"

// become returns an error unless name is empty, because this system cannot switch to another user.
func become(name string) error {
	if name != "" {
		return errors.New("-u: this system has no way to run as another user")
	}
	return nil
}
