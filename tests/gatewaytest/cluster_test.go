package gatewaytest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
	"github.com/quorumlock/quorumlock/remote"
)

// A cluster is five replicas in this process, each with a server for clients.
type cluster struct {
	addresses map[uint64]string
	urls      []string
	all       []*replica
}

type replica struct {
	options quorumlock.Options
	address string // of its server
	node    *quorumlock.Node
	server  *http.Server
}

func open(dir string) (*cluster, error) {
	c := new(cluster)
	var err error
	if c.addresses, err = ports.Members(2*replicas + 1); err != nil {
		return c, err
	}
	var peers []string
	for id := uint64(1); id <= replicas; id++ {
		peers = append(peers, c.addresses[id])
		c.urls = append(c.urls, "http://"+c.addresses[id+replicas])
	}
	for id := uint64(1); id <= replicas; id++ {
		r := &replica{address: c.addresses[id+replicas], options: quorumlock.Options{
			Address: c.addresses[id], Peers: peers, Dir: filepath.Join(dir, fmt.Sprint("replica-", id))}}
		if err := r.open(); err != nil {
			return c, err
		}
		c.all = append(c.all, r)
	}
	return c, nil
}

func (c *cluster) close() {
	for _, r := range c.all {
		_ = r.server.Close()
		_ = r.node.Close()
	}
}

func (r *replica) open() (err error) {
	if r.node, err = quorumlock.Open(r.options); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", r.address)
	if err != nil {
		return errors.Join(err, r.node.Close())
	}
	r.server = &http.Server{Handler: remote.NewHandler(r.node, remote.HandlerOptions{}), Protocols: remote.Protocols()}
	go r.server.Serve(listener)
	return nil
}

func (r *replica) restart(ctx context.Context) error {
	if err := errors.Join(r.node.Shutdown(ctx), r.server.Close()); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	return r.node.Ready(ctx)
}
