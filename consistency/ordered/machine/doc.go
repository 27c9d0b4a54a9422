// Package machine is the replicated state machine of the levels linearizable and sequential. It knows
// nothing of Raft, the network or goroutines. It has two parts:
//
//   - [Machine] applies log entries to a replica and a [State]. That is a pure function of the log.
//   - [Decider] is the leader's side: it turns ops into entries.
//
// A decision is exact, as the Decider sees everything that precedes it in the log: each op's item is in the batch,
// among the changes that are proposed and not applied (the overlay), or in the replica. So 256 waiting increments of
// one key are one record, and the precondition of a change always holds when it is applied. The Machine checks that,
// and counts violations in Refused.
//
// A write that a proxy has numbered is executed at most once: numbered.go has that decision, and receipts.go the
// results that each member keeps for it.
package machine
