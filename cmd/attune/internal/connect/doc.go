// Package connect lets a command find a controller and log in to it. It has the flags for addresses and credentials,
// and the requests that several commands share.
//
// A controller has two addresses: one for memcache clients (--server), and one for the admin API (--admin). Users
// may give either, so a command that needs the other one asks the controller for it.
//
// # The path of one command
//
// Take `attune top --config config.ini --server 10.0.0.1:8000`, which needs the admin API.
//
//  1. The command declares its flags with [AddAdminFlags]. Their defaults come from the environment.
//  2. Before any command runs, the root command calls [UseConfig]. That fills the flags that are still empty from the
//     file: the token, the TLS files and the login. Without --server it would fill the addresses too.
//  3. The root command calls [FindAdmin], which logs in at 10.0.0.1:8000 with [ClientAccess], and sets --admin to
//     the address that the controller reports.
//  4. The admin API reaches all keys, so the root command asks for the [Namespace] of 10.0.0.1:8000, and refuses the
//     command if there is one. Commands that can keep to a namespace, such as `attune export`, ask for it themselves.
//     Those that print no key and change nothing, such as `attune show shards` and `attune leader`, are allowed anyway.
//  5. The command runs, with an admin client whose fields are those flags.
//
// A command that works as a memcache client, such as `attune show`, declares --server and --admin itself, and the
// credentials with [AddAccessFlags]. It then calls [FindServers] and [ClientAccess].
package connect
