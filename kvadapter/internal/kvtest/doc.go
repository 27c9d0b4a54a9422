// Package kvtest has the helpers that the tests of the memcached and Valkey backends share. Only tests import it.
//
// It opens backends through package kvadapter, as callers do. So a test that uses it is in an external test package,
// such as memcached_test.
package kvtest
