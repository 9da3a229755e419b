package main

// The API since 0652077. Earlier releases are built without this file.

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func init() {
	usePeers = func(options *quorumlock.Options, peers []string) {
		options.Peers, options.ReplicaID, options.Members, options.Join = peers, 0, nil, false
	}
}

func (d *Driver) ReplicaID(_ protocol.None, id *uint64) error {
	*id = d.node.Status().ReplicaID
	return nil
}
