// Package console has what all commands need to deal with the terminal or the script that runs them.
//
// For example, `attune snapshot restore` may find that the cluster rejects some items. It prints them, and returns
// [ExitCode] 1. The function main then exits with that status and prints nothing more, whereas it prints any other
// error and exits with 2.
//
// Text that comes from a controller goes through [WithoutControls] before it is printed.
package console
