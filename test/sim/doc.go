// Package sim tests whole clusters: real controllers, memberlist included, run in one bubble of
// testing/synctest, on the network of package simnet and on the bubble's clock. All of it is in tests;
// docs/design/simulation.md says how to run them.
//
//	world_test.go     machines and their faults; log_test.go: what their logs show
//	operator_test.go  the admin API, and when a cluster counts as healthy
//	clients_test.go   single commands, and workloads with their checkers
//	random_test.go    clusters, faults and operators' commands that a seed chooses
//
// The other files have named scenarios.
package sim
