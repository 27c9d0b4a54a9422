// Package config defines the settings of a controller, their defaults, and their validation. Package controller
// exports [Config] under the same name.
//
//	config.go     Config, its defaults, and which settings can be reloaded
//	validate.go   the checks of all settings; mistakes.go: valid settings that are probably unintended
//	addresses.go  the syntax of listen addresses
//	tls.go        the TLS modes of the ports, and which ports are unprotected
//	keyspaces.go  settings that depend on the keyspace table
//	capacity.go   the settings in relation to the memory and file descriptor limits of the process
//	hooks.go      what tests and the simulation replace in a controller
package config
