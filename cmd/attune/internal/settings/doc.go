// Package settings turns flags, environment variables and a configuration file into the configuration of
// `attune serve` ([Settings]) or `attune proxy` ([Proxy]).
//
// table.go describes each setting of a controller once: its key, default, help text and parser. The flags, config.ini
// and the table in docs/reference/settings.md are all made from it. proxy.go has the same for the proxy.
//
// # The path of one setting
//
// Take the line "memory-limit = 2GiB # half of the machine" in the file of --config.
//
//  1. The command has called [AddFlags], and now calls [Load]. file.go finds the line, and rejects unknown keys.
//  2. No flag and no variable ATTUNE_MEMORY_LIMIT overrides the line. Its position is recorded, so that any error
//     about the value can name it ([Settings.Source]).
//  3. text.go removes the comment and quotes, and the parser in table.go stores the number of bytes. A path would
//     also go through paths.go.
//  4. implied.go fills in the defaults that follow from join and tls-dir. Then the whole is validated.
//  5. [Fitted] compares the value with the memory of the container. It warns of a value that was chosen, as here,
//     and lowers one that is only the default.
//  6. When the file changes, [Reload] repeats these steps, rejects a file that looks truncated, and gives the new
//     limit to the running controller.
//
// [List] lets other commands read addresses as the settings do.
package settings
