package upstream

import "slices"

// roster is what a port has learned. It is replaced, and never changed. The zero value is that of a port that has learned nothing.
type roster struct {
	id      uint64     // what the members announce
	version uint64     // of their list; 0 if the roster is from an earlier program
	members []endpoint // in the order of preference
	// isLinearizable is [protocol.MemberList.Linearizable]. It is false if the roster is from an earlier program.
	isLinearizable bool
	// retired are the IP addresses of the settings that were members, and are no longer. Their machines may have other uses by now.
	retired []string
}

func (r *roster) has(e endpoint) bool { return slices.ContainsFunc(r.members, e.isAt) }
