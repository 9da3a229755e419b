// Package clustertest has the tests that open replicas with the real engine, on loopback and the real disk, in one
// process. Their harness is internal/testing/testcluster.
package clustertest
