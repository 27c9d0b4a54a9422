package debt

import (
	"slices"
	"time"
)

// debtBytes is the memory of a debt, apart from its key.
const debtBytes = 128

// Login has the right to pay a debt, and gives its key a namespace. The zero value is for the clients without a login of their own.
type Login struct{ User, Password string }

// Debt is the removal of a key's value, if that is old enough.
type Debt struct {
	Key string
	Cutoffs
	// isEvictable is set once a controller has said that the keyspace of the key evicts.
	isEvictable bool
}

func (d Debt) size() int64 { return int64(len(d.Key)) + debtBytes }

// mayLeaveValue reports whether the old value may stay for good, as its keyspace may have eviction=none.
func (d Debt) mayLeaveValue() bool { return d.LastingBefore.IsZero() && !d.isEvictable }

// Cutoffs are the times before which a value must have been written to be removed.
type Cutoffs struct {
	Before time.Time
	// LastingBefore takes its place in a keyspace with eviction=none. It is not later, and is zero if any value stays there.
	LastingBefore time.Time
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Due has debts by their logins.
type Due map[Login][]Debt

// MayLeaveValue reports whether one of the old values may stay for good, as its keyspace may have eviction=none.
func (due Due) MayLeaveValue() bool {
	for _, debts := range due {
		if slices.ContainsFunc(debts, Debt.mayLeaveValue) {
			return true
		}
	}
	return false
}
