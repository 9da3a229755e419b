package main

// The API since 6691710f. Earlier releases are built without this file.

import (
	"context"
	"os"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func init() {
	useDiscover = func(options *quorumlock.Options, listFile string) {
		options.ReplicaID, options.Members, options.Join = 0, nil, false
		options.Discover = func(context.Context) ([]string, error) {
			list, err := os.ReadFile(listFile)
			return strings.Fields(string(list)), err
		}
	}
}

func (d *Driver) Status(_ protocol.None, status *protocol.Status) error {
	s := d.node.Status()
	*status = protocol.Status{ClusterID: s.ClusterID, Voting: !s.Client}
	if len(s.Groups) > 0 {
		status.Token = uint64(s.Groups[0].Token)
	}
	return nil
}
