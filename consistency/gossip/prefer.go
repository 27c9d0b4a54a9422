package gossip

// PreferOwners names the members that own all keys while they are live, as [owner.Router.Prefer] describes. Clients
// send the keys of the shard to the controller of such a member, so that no command needs to be forwarded.
func (e *Engine) PreferOwners(ids []uint64) { e.owners.Prefer(ids) }
