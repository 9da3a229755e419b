// Package clustertest tests whole clusters with the real engine in one process, mostly on simulated time. Its harness is
// internal/testing/testcluster. Tests of one part, such as membership or backups, are beside that part.
package clustertest
