package config

import (
	"fmt"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/internal/access/users"
)

// KeyspacesMistake returns an error if text, from which Keyspaces was parsed, is valid but probably not what the
// operator meant. It also fails if AuthFile cannot be read.
func (c *Config) KeyspacesMistake(text string) error {
	isUser, err := c.knownUsers()
	if err != nil {
		return err
	}
	return keyspace.TableMistake(text, isUser)
}

// ReadOnlyMistake returns an error if the option read-only of k has changed, and names an unknown user. before is the
// previous value of the option.
func (c *Config) ReadOnlyMistake(k *keyspace.Keyspace, before string) error {
	if k.ReadOnly == before {
		return nil
	}
	isUser, err := c.knownUsers()
	if err != nil {
		return err
	}
	return k.UserMistake(isUser)
}

// knownUsers reads AuthFile, and returns a function that reports whether a user is in it.
func (c *Config) knownUsers() (func(name string) bool, error) {
	if c.AuthFile == "" {
		return func(string) bool { return false }, nil
	}
	all, err := c.ReadUsers()
	if err != nil {
		return nil, err
	}
	return func(name string) bool { return all.Known([]byte(name)) != "" }, nil
}

// ReadUsers reads AuthFile once.
func (c *Config) ReadUsers() (*users.Users, error) {
	all, err := users.Open(c.AuthFile, func(error) {})
	if err != nil {
		return nil, fmt.Errorf("auth-file: %w", err)
	}
	all.Close() // the users that were read remain usable
	return all, nil
}
