// Package rawio reads and writes non-blocking sockets without notifying Go's scheduler.
//
// Package net notifies it before each system call, as the goroutine may block and another one
// could use the processor. On a non-blocking socket it never blocks. If the process was idle,
// the notification also wakes the runtime's monitor, which then checks the state of the call
// every 20 us. In a controller that receives some thousand messages per second from its peers,
// and is idle in between, that takes a sixth of the CPU.
//
// The monitor also preempts goroutines that run for too long. Timers wake it for that, and
// those of a controller fire at least once per tick.
package rawio
