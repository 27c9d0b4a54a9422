// Package peers has helpers for calls between controllers, which packages route and sharding share: calls with JSON
// bodies ([HandleJSON], [CallAll]), the list of live controllers ([LiveMembers]), and a record of the peers that run
// an earlier release ([Older]).
package peers
