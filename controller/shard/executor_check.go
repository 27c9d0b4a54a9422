package shard

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/replica/writebehind"
)

// checkedWrite is a Call whose keys are checked at their servers first: see [writebehind.Queue.MustCheck]. The engine gets
// only the ops that have not failed there.
type checkedWrite struct {
	call   *attune.Call
	engine consistency.Engine

	check   writebehind.Read
	checked []int // for each key of check, the index of its op in call

	rest   attune.Call
	passed []int // for each op of rest, its index in call
}

// writeChecked executes Call after a check, and returns true, if any of its keys needs one. Call.Done is then called.
func (x *Executor) writeChecked() bool {
	queue := x.shard.Replica.Queue()
	if !x.shard.Remote || !queue.Overloaded() {
		return false
	}
	w := &checkedWrite{call: &x.Call, engine: x.shard.Engine}
	for i := range x.Call.Ops {
		op := &x.Call.Ops[i]
		if mayStore(op) && queue.MustCheck(op.Key) {
			w.checked = append(w.checked, i)
			w.check.Keys = append(w.check.Keys, op.Key)
			w.check.Got = append(w.check.Got, writebehind.Got{Size: x.shard.SizeOf(&op.Key)})
		}
	}
	if len(w.checked) == 0 {
		return false
	}
	w.check.Deadline, w.check.Timeout, w.check.Done = x.deadline(), consistency.ErrTimeout, w.writeRest
	queue.Check(&w.check)
	return true
}

// mayStore reports whether op may give the backend a new value.
func mayStore(op *attune.Op) bool {
	switch op.Verb {
	case attune.Delete, attune.Touch, attune.Flush:
		return false
	case attune.Get:
		return op.Mode.Has(attune.Vivify)
	}
	return true
}

// writeRest fails the ops whose check has failed, and passes the others to the engine.
func (w *checkedWrite) writeRest() {
	failures := make([]error, len(w.call.Ops))
	for n, i := range w.checked {
		failures[i] = w.check.Got[n].Err
	}
	w.call.Err = nil
	w.rest = *w.call
	w.rest.Ops, w.rest.Done = nil, w.finish
	for i, err := range failures {
		if err != nil {
			w.call.Res[i] = attune.Result{Status: attune.Failed, Err: err}
			continue
		}
		w.passed = append(w.passed, i)
		w.rest.Ops = append(w.rest.Ops, w.call.Ops[i])
	}
	w.rest.Res = make([]attune.Result, len(w.passed))
	if len(w.passed) == 0 || w.engine.Write(&w.rest) {
		w.finish()
	}
}

// finish completes the Call with the results of the engine.
func (w *checkedWrite) finish() {
	for n, i := range w.passed {
		w.call.Res[i] = w.rest.Res[n]
	}
	w.call.Session, w.call.Err = w.rest.Session, w.rest.Err
	w.call.Done()
}
