// Package serverurl parses what the URLs of memcached and Valkey have in common, and keeps passwords out of messages.
//
// For memcacheds://ann@a:1,b:2?timeout=1s&max_idle=8, the backend passes what follows the scheme to [Parse], which
// accepts a list of servers as the host. [ParseOptions] returns the user and the timeout, and hands max_idle back as an
// option of the backend's own. The backend checks each server with [CheckHostPort]. It passes any error through [Refusal],
// and quotes the URL only [WithoutPassword].
package serverurl
