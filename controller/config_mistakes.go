package controller

import (
	"fmt"
	"net"
	"time"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/internal/users"
)

// seedTimeout is how long ClusterExists waits for each address of Join.
const seedTimeout = time.Second

// KeyspacesMistake returns why text, from which Keyspaces was parsed, is hardly what the operator
// meant, or nil.
func (c *Config) KeyspacesMistake(text string) error {
	isUser, err := c.knownUsers()
	if err != nil {
		return err
	}
	return keyspace.TableMistake(text, isUser)
}

// readOnlyMistake returns an error if a change gives the option read-only of k a name that no user
// has. before is the previous value of the option.
func (c *Config) readOnlyMistake(k *keyspace.Keyspace, before string) error {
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
	all, err := c.readUsers()
	if err != nil {
		return nil, err
	}
	return func(name string) bool { return all.Known([]byte(name)) != "" }, nil
}

// readUsers reads AuthFile once.
func (c *Config) readUsers() (*users.Users, error) {
	all, err := users.Open(c.AuthFile, func(error) {})
	if err != nil {
		return nil, fmt.Errorf("auth-file: %w", err)
	}
	all.Close() // the users that it has read stay
	return all, nil
}

// ClusterExists reports whether this controller would continue a cluster with keyspaces instead of
// bootstrapping one: its data directory belongs to such a cluster, or an address of Join answers.
func (c *Config) ClusterExists() bool {
	stored := *c
	if _, err := readLayout(&stored); err == nil && stored.foundShards {
		return true
	}
	for _, seed := range c.Join {
		if conn, err := net.DialTimeout("tcp", seed, seedTimeout); err == nil {
			conn.Close()
			return true
		}
	}
	return false
}
