// Package curve estimates how many gets would miss with more or less memory, and why they miss now.
//
// The method is that of miniature simulations (Waldspurger, Saemundsson, Ahmad and Park, USENIX ATC 2017). A key is in
// the sample if its hash is below a threshold, so the sample has all accesses to its keys. A cache with the same share
// of the memory and the same policy then misses that share of the gets.
//
// Each controller has a [Recorder] for the accesses of its own clients. One controller has the [Simulator], and gets
// the [Batch] of every recorder. It replays the accesses in the order of their times, on five [policy.Miniature]
// caches for each keyspace, and responds with a [Selection]. It lowers a threshold if the sample has too many keys or
// accesses.
//
// A sample misjudges the total number of gets, because it either omits a hot key or overweights it. The simulations
// therefore supply only differences: the miss ratio at another size is the real miss ratio, plus the additional misses
// at that size, scaled up and divided by the number of real gets.
package curve
