// Package shell implements `attune cli`: memcache commands from a terminal, a script, or a
// command line.
//
// # Parts
//
//   - commands.go is one table: a command's name, arguments, help and function.
//   - words.go splits lines into words: quotes, escapes. two_lines.go takes a value from the next line.
//   - shell.go runs a command and reports its result: a value, a negative reply, an error, an
//     exit code.
//   - admin.go finds the admin address of the controller, for explain.go, watch.go and
//     trace.go; operate.go passes operators' commands to the program that has them.
//   - help.go is help and completion.
//   - interactive.go is for terminals: line editing, the prompt, history, Ctrl-C.
//
// # Example
//
// `set greeting "hello, world" --ttl 60` is split into words and looked up in the table, its
// options are separated from its arguments, and store hands an item to [client.Client]. STORED
// goes to standard output. A negative response (NOT_STORED) or an error goes to standard error,
// so that scripts capture only results, and determines the exit code.
//
// Classic commands use the gomemcache API, as programs do. Meta commands, stats and version,
// which that does not have, use [client.Client.Raw].
package shell
