// Package memcached has `attune memcached`, which accepts the command line of memcached, so that existing service files
// and scripts can start attune. It translates the options into settings of `attune serve`.
//
// # The path of one command
//
// Take `attune memcached -m 4096 -l 10.0.0.1 -f 1.1 -u memcache -d`.
//
//  1. The table memcachedFlags says what each option means. -m becomes memory-limit = 4096MiB, and -f is ignored
//     with a note. listen.go turns -l and the default port into listen = 10.0.0.1:11211. Likewise, extended.go
//     translates -o, disk.go -e, and join.go completes --join.
//  2. For -d, the process starts the same command line again in the background, and waits for it (daemon_unix.go).
//  3. That process switches to the user of -u (become_unix.go), and validates the settings with [settings.Load].
//  4. It calls the [Serve] function that package main has supplied. Once the controller listens, the first process
//     exits.
package memcached
