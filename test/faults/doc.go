// Package faults holds tests that start clusters of real controllers, break
// something, and check what clients saw while it was broken.
//
// Each test is a row of a matrix: a fault, the consistency level, what is stored
// where, and what clients do meanwhile. The fault comes from outside of the
// controllers: a signal, a network that loses or holds frames, a backend that is
// killed. Only a wrong clock is what they make themselves believe (see attune fault),
// as no process can be given one of its own. What clients saw is judged by package history; besides, in every row
// all sets that were acknowledged must be there at the end, no controller may
// panic, have a data race or end by itself, and the cluster must serve again once
// the fault is gone.
//
// The rows of the causal and eventual levels, whose controllers need no leader, are
// in the files that begin with replicas. There, besides, all controllers must agree
// after the last write, and on the right thing; and what a killed controller without a disk
// acknowledged within its last second may be lost.
//
// Faults that need only kills, cuts and delays are tested in simulated time instead: see test/sim. Its
// streams never duplicate or reorder a frame, so the rows for such networks are here.
//
// TestContainers is apart from the matrix: the cluster of docker-compose.yml, upgraded
// under load and broken, with clients that know all controllers. It needs a Docker
// Engine, docker-compose and memcached, and no registry.
//
// TestPage and TestPageOfAPartition are apart from it, too: they look at the web page of
// clusters in trouble, with Chromium, and take its pictures (make screenshots).
//
// go test runs the short matrix: several rows at a time, and without those whose fault and
// level others have, too, at a few hundred commands a second. With ATTUNE_FAULTS=long in the
// environment all rows run, one after the other, for longer, and at more levels. Neither limits how
// long a fault may hold clients up, as the machine may be busy: the simulation does. The long matrix is part of
//
//	make faults
//
// What stores outside of the controllers do is in stores_test.go and backend_test.go;
// clusters with several shards are in the files that begin with shards.
//
// The rows that need networks of their own (Linux network namespaces) or another
// boot id skip where the tests do not run as root.
//
// When a row fails, its log has the story of what cannot have happened, a drawing
// of it, and where the logs and data of the controllers are. The seed it prints
// repeats what clients ask and what the network loses, though not the timing:
// ATTUNE_FAULTS_SEED=n.
package faults
