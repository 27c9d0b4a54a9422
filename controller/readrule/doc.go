// Package readrule parses what a client demands of a read beyond the defaults of its keyspace: another consistency
// level, a staleness bound, a minimum version, or the age of the replica in the response.
//
// A [Rule] comes from the options of a listen address ([OfPort]) and from the P token of a meta command
// ([Rule.WithHint]). Package route forwards it with the read, and package shard enforces it.
package readrule
