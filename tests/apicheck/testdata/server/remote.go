package main

import (
	"net/http"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
)

func init() {
	remoteHandler = func(node *quorumlock.Node) http.Handler { return remote.NewHandler(node, remote.HandlerOptions{}) }
}
