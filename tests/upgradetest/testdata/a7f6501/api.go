package main

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func admin(node *quorumlock.Node) *quorumlock.Node { return node }

func open(r protocol.Replica, options quorumlock.Options) (*quorumlock.Node, error) {
	if r.SnapshotEntries > 0 {
		quorumlock.SetSnapshotEntries(r.SnapshotEntries)
	}
	return quorumlock.Open(options)
}
