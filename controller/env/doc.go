// Package env holds what all parts of a controller share: the settings in use, the log, the lifetime, the cluster,
// the memory budget, certificates and traces. An [Env] refers to none of the parts, so each can depend on it.
//
//	env.go           Env: reloading of the settings, lifetime, and fatal errors
//	listen.go        TCP and Unix listeners, and TLS at the admin address
//	certificates.go  TLS files and gossip keys, reloaded when they change; encryption of the peer and gossip ports
//	tracing.go       traces of sampled commands, for an OpenTelemetry collector
//	logsample.go     the limit on repeated lines of the log
//	metrics.go       the metrics of certificates, traces and the log
package env
