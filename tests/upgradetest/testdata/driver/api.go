package main

// The API since cee3eef. For a7f6501, ../a7f6501/api.go replaces this file.

import (
	"log/slog"
	"net"
	"net/http"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func admin(node *quorumlock.Node) *quorumlock.Admin { return node.Admin() }

func open(r protocol.Replica, options quorumlock.Options) (*quorumlock.Node, error) {
	setSnapshotEntries(&options, r.SnapshotEntries)
	node, err := quorumlock.Open(options)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", r.ClientAddress)
	if err != nil {
		return nil, err
	}
	server := &http.Server{Handler: remote.NewHandler(node, remote.HandlerOptions{}), Protocols: remote.Protocols()}
	go func() { panic(server.Serve(listener)) }()
	return node, nil
}

func (d *Driver) Connect(c protocol.Client, resumed *[]protocol.Hold) (err error) {
	d.node, err = remote.Connect(ctx, remote.Options{Replicas: c.Replicas, IdentityFile: c.IdentityFile, Logger: slog.Default()})
	if err != nil {
		return err
	}
	for _, hold := range d.node.Resumed() {
		*resumed = append(*resumed, d.remember(hold))
	}
	return nil
}

func (d *Driver) Detach(protocol.None, *protocol.None) error { return d.node.Detach(ctx) }
