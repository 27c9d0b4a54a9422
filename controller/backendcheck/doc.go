// Package backendcheck finds setups of memcached and Valkey servers that keep fewer copies than they seem to.
//
//	sharing.go  Sharing: which peers use the servers of this controller
//	probe.go    the record with which that is found out
//	names.go    Names: server names with several addresses
//
// Comparing addresses would not reveal shared servers: 127.0.0.1 is a different server on each machine, and one server
// can have many names. So a controller writes one record with a random name to each of its servers, asks its peers
// whether any of their servers has it, and deletes it.
package backendcheck
