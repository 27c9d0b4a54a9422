//go:build !unix

package main

import "errors"

// become returns an error for a user: this system has no such users.
func become(name string) error {
	if name != "" {
		return errors.New("-u: this system has no way to run as another user")
	}
	return nil
}
