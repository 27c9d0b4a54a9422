// Package bench is a load generator for memcache servers, used by `attune bench`. It measures
// attune, memcached and other servers with the same requests.
//
// # Parts
//
//   - [Options] configure the load. [Run] validates them.
//   - A target is one server under test with its connections, or one cluster with its connections spread over
//     all addresses. With a second target the two take turns, A B A B ..., so that other load on the machine
//     affects both.
//   - A pass is one period of load: the prefill, a warm-up, a measured round. All its requests are completed,
//     or given up, before the pass ends, so that the CPU times before and after it cover exactly its
//     requests.
//   - A worker is one thread of a pass. It drives its share of the connections with a driver: epoll on Linux,
//     blocking goroutines elsewhere.
//   - A stream is one connection without its I/O: it generates requests, tracks those in flight, and checks
//     responses. A dialect formats and parses one protocol.
//   - [Report] has the results, written as text, JSON or CSV.
//
// A [Player] is separate from these: it counts the misses of full caches under a look-aside load or a
// [Trace].
//
// # Example
//
// When a connection is readable, the driver passes its bytes to the stream. The stream has the
// dialect parse each response, checks it against its request, and counts it. Then the stream
// generates requests: in a closed loop, a new batch of Pipeline requests once the last one is
// complete; in an open loop, every request that is due. The driver writes the bytes.
//
// # Definition of latency
//
// In a closed loop it is the time from writing the request to the kernel until the response was
// read. In an open loop it begins when the request was scheduled, so a stall of the server
// counts for every request that was delayed, including those that could not be sent during the
// stall ("coordinated omission").
package bench
