// Package prefetch loads memory into the processor's caches in advance.
//
// In a hash table larger than the caches, every step of a lookup waits for memory, for a tenth
// of a microsecond. A single lookup cannot avoid that. But the commands of a pipeline are known
// together: if the first step of all of them is prefetched before any is executed, the waits
// overlap. Plain loads do not achieve that, as the lock of the next lookup waits for them;
// nothing waits for a prefetch.
package prefetch
