package session

// Want is what a session needs next from the goroutine that does its I/O.
type Want uint8

// The results of [Session.Step].
const (
	WantInput  Want = iota // all complete commands are answered
	WantOutput             // HighWater is reached: write what is gathered, then step again
	WantAnswer             // do not touch the session until Conn.Answered is called, then step again
	WantDetach             // a long response follows: write what is gathered, call Stream, then step again
	WantMore               // read the input that has already arrived, without blocking, then step again
	WantClose              // write what is gathered, then close
)

// waitKind identifies what a session waits for.
type waitKind uint8

const (
	waitNothing   waitKind = iota
	waitRead               // the executor, for the current read
	waitWrites             // the executor, for consecutive writes of the batch
	waitGate               // the gate, until it opens
	waitBatch              // the routed batch: commands for several shards, or for a remote one
	waitAdmission          // the ticket, for the writes of the batch
	waitWorkspace          // the ticket, for a large workspace
	waitUpload             // the ticket, for the memory of a value
	waitOldWrite           // the old fleet, until it is prepared for consecutive writes, or has executed passed commands
)
