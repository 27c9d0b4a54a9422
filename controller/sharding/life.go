package sharding

import (
	"slices"

	"github.com/attunekv/attune/consistency/placement"
)

// life is the state of a local replica. It has two parts, because the map can take a replica away in any condition, and
// can give it back. The zero value is the state of a new replica, and only the method on changes it.
type life struct {
	condition condition
	tenure    tenure
}

// condition says whether a replica has the data of its shard.
type condition uint8

const (
	opening    condition = iota // its backend and its engine are being opened
	unopened                    // that has failed, and is tried again as a new replica
	missing                     // its files are missing or damaged
	loading                     // it founds its group, or returns to it with its files
	filling                     // it began empty, and receives the data from its group
	filled                      // it has been ready at least once
	loadBroken                  // its engine has failed for good while it was loading
	fillBroken                  // the same while it was filling
	broken                      // the same, and it has been ready
)

// tenure says whether an open replica stays on this controller. Manager.retire runs in every tenure but kept.
type tenure uint8

const (
	kept        tenure = iota // the map assigns it to this controller
	handingOver               // it is outgoing, and clients use it until its successors have its data
	withdrawn                 // it is outgoing, and clients no longer use it
	dropped                   // the map does not list it any more
	recalled                  // the map has given it back, as the survivor of its shard, while clients still used it
	returning                 // the same, but clients had left it, and stay away until retire has ended
)

// event is something that happens to a local replica.
type event uint8

const (
	opened          event = iota // as a founder of its group, or with its files
	openedEmpty                  // as a new member of an existing group
	openFailed                   // for a reason that may pass
	filesLost                    // it cannot be opened as this incarnation
	engineReady                  // repeated at each reconcile
	engineFailed                 // it cannot continue as a member of its group
	mapAssigns                   // each reconcile repeats one of these three
	mapGivesUp                   // it is among the outgoing assignments
	mapOmits                     // it is among no assignments
	successorsServe              // and have its data
	handoverEnded                // retire has stopped waiting, because it saw a map in which the replica was not outgoing
)

// The transitions. An event that a row does not list changes nothing.
var (
	nextCondition = map[condition]map[event]condition{
		opening:    {opened: loading, openedEmpty: filling, openFailed: unopened, filesLost: missing},
		loading:    {engineReady: filled, engineFailed: loadBroken},
		filling:    {engineReady: filled, engineFailed: fillBroken},
		filled:     {engineFailed: broken},
		loadBroken: {engineReady: broken},
		fillBroken: {engineReady: broken},
	}
	nextTenure = map[tenure]map[event]tenure{
		kept:        {mapGivesUp: handingOver, mapOmits: dropped},
		handingOver: {mapAssigns: recalled, mapOmits: dropped, successorsServe: withdrawn, handoverEnded: withdrawn},
		withdrawn:   {mapAssigns: returning, mapOmits: dropped},
		dropped:     {mapAssigns: returning, mapGivesUp: withdrawn},
		recalled:    {mapGivesUp: handingOver, mapOmits: dropped, successorsServe: returning, handoverEnded: kept},
		returning:   {mapGivesUp: withdrawn, mapOmits: dropped, handoverEnded: kept},
	}
)

// on makes the transition for an event.
func (l *life) on(e event) {
	if next, ok := nextCondition[l.condition][e]; ok {
		l.condition = next
	}
	if next, ok := nextTenure[l.tenure][e]; ok {
		l.tenure = next
	}
}

// listing returns what the entry of a shard in the map means for the replica of an assignment.
func listing(sh *placement.Shard, assignment placement.Assignment) event {
	switch {
	case slices.Contains(sh.Assignments, assignment):
		return mapAssigns
	case slices.Contains(sh.Outgoing, assignment):
		return mapGivesUp
	}
	return mapOmits
}

// served reports whether the replica has been ready at least once.
func (l *life) served() bool { return l.condition == filled || l.condition == broken }

// joining reports whether the replica began empty, and has not been ready yet.
func (l *life) joining() bool { return l.condition == filling || l.condition == fillBroken }

// lost reports whether the map must give the replica a new incarnation.
func (l *life) lost() bool {
	return slices.Contains([]condition{missing, loadBroken, fillBroken, broken}, l.condition)
}

// outgoing reports whether the map lists the replica as given up.
func (l *life) outgoing() bool { return l.tenure == handingOver || l.tenure == withdrawn }

// reassigned reports whether the map has taken the replica from this controller.
func (l *life) reassigned() bool { return l.outgoing() || l.tenure == dropped }

// isCopy reports whether the replica has the data of its shard, and the map knows of it.
func (l *life) isCopy() bool { return l.condition == filled && l.tenure != dropped }

// takesClients reports whether the replica may be in the routing table.
func (l *life) takesClients() bool {
	return l.isCopy() && l.tenure != withdrawn && l.tenure != returning
}
