// Package admission decides which commands wait under overload, for how long, and which are refused.
//
// Each connection, HTTP request and forwarded request has a [Ticket]. With it, commands claim bytes from queues, always
// in this order, so that no two tickets wait for each other:
//
//  1. memory for a large workspace, or for a large value (memory.go);
//  2. a part of the window, for writes that wait for another controller (window.go);
//  3. a part of the room that the engine reports, in each local shard that they write to (writes.go).
//
// Every queue serves in the order of arrival, and nothing fails while it moves (queue.go). The window and each shard
// have a second queue for light batches. One function, [Admission.judge], decides what happens when a queue stalls.
//
// docs/design/admission.md has the reasons, and the bounds that remain in the engines.
package admission
