// Package lab has the commands that test and measure: `attune verify` and `attune bench`.
//
// It only reads flags, shows progress and writes reports. The work is done by lab/verify and by lab/bench.
//
// # The path of one command
//
// Take `attune verify --local 3 --tls`, in verify.go.
//
//  1. [EncryptLocal] creates certificates and a login in a temporary directory.
//  2. [verify.Start] runs this binary three times as a cluster. Without --local, [verify.Discover] would find the
//     members of a running cluster instead.
//  3. [verify.Run] sends requests, and checks the responses against the promise of the consistency level.
//  4. The command stops the cluster, prints the report, and turns the verdict into the exit status.
package lab
