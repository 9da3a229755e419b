// Package remotetest tests that the features built on a node also work on a client from package remote: elections, the
// adapters, metrics, traces and the command-line tool.
package remotetest
