package lab

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/lab/verify"
)

// localKeyspaces gives the cluster of --local the keyspaces of --keyspace.
func (o *verifyOptions) localKeyspaces() error {
	named, err := keyspace.ParseTable(strings.Join(o.keyspaces, ", "))
	if err != nil || len(named) == 0 {
		return err
	}
	o.local.Args = append(o.local.Args, "--keyspaces", named.String())
	return o.choose(named, named.Complete(o.local.Level, o.shards))
}

// runningKeyspaces looks up the keyspaces of --keyspace in a running cluster, and whether it has hash tags.
func (o *verifyOptions) runningKeyspaces() (err error) {
	o.NoTags, err = verify.LacksTags(o.Targets[0])
	if err != nil {
		return err
	}
	specs, err := verify.KeyspacesOf(o.Targets[0])
	if err != nil || len(specs)+len(o.keyspaces) == 0 {
		return err
	}
	if len(specs) == 0 {
		return errors.New("--keyspace: the cluster has no keyspaces")
	}
	table, err := keyspace.ParseTable(strings.Join(specs, ", "))
	if err != nil {
		return err
	}
	named, err := keyspace.ParseTable(strings.Join(o.keyspaces, ", "))
	if err != nil {
		return err
	}
	return o.choose(named, table.Complete(o.Level, 1))
}

// choose makes the run check the named keyspaces of a complete table, and the keys outside them.
func (o *verifyOptions) choose(named, table keyspace.Table) error {
	// of returns the keyspace that contains the run's keys if they begin with prefix.
	of := func(prefix string) *keyspace.Keyspace {
		return &table[slices.IndexFunc(table, func(k keyspace.Keyspace) bool { return strings.HasPrefix(prefix+verify.KeyPrefix, k.Prefix) })]
	}
	for _, want := range named {
		k := of(want.Prefix)
		same := *k
		if err := same.Apply(strings.Fields(want.String())[1:]...); err != nil || same != *k || k.Prefix != want.Prefix {
			return fmt.Errorf("--keyspace %v: the keys %s%s... are in the keyspace [%v]", want, want.Prefix, verify.KeyPrefix, k)
		}
	}
	for _, want := range named.With(keyspace.Keyspace{}) {
		k := of(want.Prefix)
		if why := o.unverifiable(k); why != "" {
			return fmt.Errorf("keyspace %s cannot be verified: %s", k.Name(), why)
		}
		space := verify.Keyspace{Prefix: want.Prefix, Level: k.Level, Sharded: k.Shards > 1, MaxValue: k.MaxItemSize}
		if want.Prefix == "" {
			o.Keyspace = space
		} else {
			o.Keyspaces = append(o.Keyspaces, space)
		}
	}
	return nil
}

// unverifiable returns why k cannot be verified, or "". The reason is an option of k whose effect the checkers
// would report as a violation.
func (o *verifyOptions) unverifiable(k *keyspace.Keyspace) string {
	switch ttl := cmp.Or(k.TTL, k.MaxTTL); {
	case ttl != 0 && ttl < o.Time+o.Settle:
		return fmt.Sprintf("its items expire after %v, and must live %v longer than --time", ttl, o.Settle)
	case !k.MayWrite(""):
		return "it is read-only"
	case cmp.Or(k.Fallback, keyspace.Refuse) != keyspace.Refuse && o.local.Nodes > 0 && len(o.local.Faults) > 0:
		return "its fallback gives up its level during faults"
	}
	return ""
}
