// Package retry decides what the proxy does with a round of commands: at which controllers it tries them, for how long, and which
// of them fail. It has no goroutine, no clock and no socket. docs/design/proxy.md has the reasons for its rules and times.
//
// The caller tells a [Round] what has happened, as an [Event] with the time, and does the [Action] that it gets back. The outcome
// of that action is the next event:
//
//	action    outcomes
//	          Began
//	Connect   Connected, Unreachable
//	Send      as for Receive, or Unreachable
//	Receive   Value, Part, Answer, LongAnswer, Failure, Lost
//	Release   Released
//	Wait      Waited
//	BeginRun  Began
//	Finish    none
//	HangUp    none
//
// Each action also names the commands that are now settled. The caller delivers their responses, or fails them, in their order.
//
//	step.go      Event, Action and Step
//	round.go     at which controllers a round is tried, and for how long
//	responses.go what the responses of an attempt, or their loss, mean for its commands
//	mixed.go     rounds with both reads and writes
//	attempt.go   the terms of one attempt, and when it stops waiting
//	command.go   the states of a command
//	fault.go     failures of commands
//	history.go   what the rounds of a port learn from each other
//	chooser.go   what a round knows of the controllers
//
// # Example
//
// A round has one set. After Began, the action is Connect to the current controller, and after Connected it is Send. The controller
// answers "disk is full", which is a Failure that was not executed, so the set stays pending. The action is Release, and
// after Released it is Connect to another controller. That one gives an Answer, and the action says to pass it to the client.
package retry
