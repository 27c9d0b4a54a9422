// Package peers has helpers for calls between controllers, which packages route and sharding share: calls with JSON
// bodies ([HandleJSON], [CallAll]), and the list of live controllers ([LiveMembers]).
package peers
