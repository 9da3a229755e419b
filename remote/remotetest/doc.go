// Package remotetest tests that the features built on a node also work on a client from package remote: elections, the
// adapters, metrics, traces and the command-line tool. It is a separate module, so that no other module depends on all
// of them.
package remotetest
