// Package setup has `attune init` and `attune install`, which lead from the packages to a running cluster and its proxies. They write
// the same files as an operator would by hand, and a running cluster knows nothing of them.
//
// `attune init 10.0.0.1 10.0.0.2 10.0.0.3` keeps the secrets and the settings of a cluster in a directory, and packs a tar for each
// machine (init.go, bundle.go). `attune install` reads such a tar, or the file of `attune app add` (install.go). It takes the same
// steps for a controller (controller.go) and for a proxy (proxy.go):
//
//  1. It compares the input with what is installed, and refuses before it has changed anything.
//  2. It writes the files, and runs --check on them. If that fails, it puts the former files back (files.go).
//  3. It has systemd start or reload the service, and asks the service whether it works.
//
// All effects go through a [Machine], which tests give a temporary root and other programs.
package setup
