// Command peers generates load for the systems that attune's ordered engine is compared with:
// etcd, and redis with WAIT. It has the output format of `attune bench`. It is a separate
// module to keep etcd's client out of attune's.
//
// The loop is closed. The requests, and the guarantees of their responses:
//
// - etcd put: in the logs of a majority. - etcd get: linearizable, the default of etcd's
// client. - etcd serializable-get: the state of the queried member, possibly old. - redis set:
// SET, complete when WAIT 1 0 is: at least one replica has it too. With a pipeline the batch
// shares one WAIT. This guarantees less than a majority's log: a failover may choose a replica
// without the write. - redis get: GET at the primary.
//
// A redis load has --conns connections with --pipeline requests in flight on each. etcd's
// client has no pipelines but many concurrent requests on a gRPC connection: conns times
// pipeline goroutines share --channels of these to each member.
//
// run.sh starts the servers and three controllers on loopback, and loads them in turns. overload.sh
// loads attune and etcd with more and more connections. memory.sh measures the peak memory of full controllers.
// The other scripts are independent of this command. alone.sh compares three controllers with one, hashing.sh has shards
// that follow the clients' hashing, and size.py caches of millions of items. common.sh has shared functions.
package main
