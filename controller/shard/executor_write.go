package shard

import "github.com/attunekv/attune"

// MaxWriteResults is the usual bound, in bytes, on the values returned by writes that are executed together.
const MaxWriteResults = 1 << 20

// writeBound limits a group of writes that are executed together, by the values that they return or build by appending
// or prepending. The size of a command does not show the size of those values.
type writeBound struct {
	commands int // how many writes return or build a value
	bytes    int // how many bytes further writes may return; negative once the bound is exceeded
}

// BeginWrites begins to gather writes for sh. bytes bounds the total size of the values in their results. The first
// write is accepted whatever its size.
func (x *Executor) BeginWrites(sh *Shard, bytes int) {
	x.shard, x.bound = sh, writeBound{bytes: bytes}
	x.Scratch.Ops = x.Scratch.Ops[:0]
}

// AddWrite appends op to Scratch.Ops. It returns false if op cannot be executed together with the gathered writes: op
// is a read, op exceeds the bound, or op or a gathered write is a flush.
func (x *Executor) AddWrite(op *attune.Op) bool {
	ops := x.Scratch.Ops
	if IsRead(op) {
		return false
	}
	if len(ops) > 0 && (op.Verb == attune.Flush || ops[0].Verb == attune.Flush) {
		return false
	}
	if op.Verb != attune.Flush {
		x.shard.SetHash(&op.Key)
	}
	if ReturnsValue(op) || op.Verb == attune.Append || op.Verb == attune.Prepend {
		x.bound.commands++
		if ReturnsValue(op) {
			x.bound.bytes -= x.shard.SizeOf(&op.Key)
		}
		if len(ops) > 0 && (x.bound.commands > BatchSize || x.bound.bytes < 0) {
			return false
		}
	}
	x.Scratch.Ops = append(ops, *op)
	return true
}

// Write executes the gathered writes, and reports whether Scratch.Results has their results. If not, the caller waits
// for Call.Done, and calls Resume.
func (x *Executor) Write() bool { return x.execute(writeRequest) }

// FailWrites gives the gathered writes an error as their result, instead of executing them.
func (x *Executor) FailWrites(err error) {
	results := x.Scratch.results(len(x.Scratch.Ops))
	for i := range results {
		results[i] = attune.Result{Status: attune.Failed, Err: err}
	}
}

// execute passes Scratch.Ops to the engine, and reports whether the engine has responded at once.
func (x *Executor) execute(kind request) bool {
	x.Call.Ops, x.Call.Res = x.Scratch.Ops, x.Scratch.results(len(x.Scratch.Ops))
	x.setDeadline()
	if x.writeChecked() || !x.shard.Engine.Write(&x.Call) {
		x.pending = kind
		return false
	}
	x.wrote()
	return true
}

// wrote cleans up after a write.
func (x *Executor) wrote() {
	for i := range x.Scratch.Ops {
		x.Scratch.Ops[i].Value = nil // a Large value must not stay referenced after the backend releases it
	}
	// The time of responses must not be before the writes, or a TTL that was just set would be
	// returned a second longer.
	x.observeAgain()
}
