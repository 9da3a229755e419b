// Package gatewaytest tests processes that lock without being replicas: three workers in Go, and the Node and Python workers of
// examples/gateway. The Python worker goes through a front door, which is remote.NewProxy in a process of its own. Each adds to a
// ledger that they share. Meanwhile the front door is killed and started again, and every replica is restarted. At the end, no
// entry may be missing or written twice.
//
// It needs Python 3.10 and Node 26 or later. Without them it skips, unless QUORUMLOCK_TEST_FOREIGN is set.
package gatewaytest
