// Package move has the commands that copy items into or out of a cluster: `attune import` from old memcached servers,
// `attune export` to such servers, and `attune snapshot` to and from files.
//
// Items leave a running cluster as a snapshot from the admin API. They enter it by ordinary memcache commands, which
// work at every consistency level and with every backend.
//
// # The path of one command
//
// Take `attune snapshot restore FILE`, in restore.go.
//
//  1. It checks the addresses, and reads the file once to its end, so that a damaged file restores nothing.
//  2. It reads the file again, skips items that have expired, and appends a request for each other item to a batch.
//  3. batch.go sends the batches over several connections, and repeats requests after temporary errors.
//  4. It counts the responses, and prints the totals. The exit status is 1 if the cluster rejected items, or if the
//     snapshot lacks some.
//
// `attune import` uses the same batches, but only asks for each key of the old servers: the controllers fetch the
// items themselves. Import and export also watch whether their target evicts items meanwhile (evictions.go).
package move
