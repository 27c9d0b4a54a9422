//go:build !unix

package main

import "errors"

// become returns an error for a user: this system has no such users and masks.
func become(name string, _ int) error {
	if name != "" {
		return errors.New("-u: this system has no way to run as another user")
	}
	return nil
}
