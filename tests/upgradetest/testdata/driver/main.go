// Driver runs one node, and serves its API by net/rpc on standard input and output. It exits when
// its input ends. This file compiles against every release; api.go has what differs.
package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/rpc"
	"os"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// The test bounds each call, and kills the process when it gives up.
var ctx = context.Background()

func main() {
	if err := rpc.Register(new(Driver)); err != nil {
		panic(err)
	}
	requests, feed := io.Pipe()
	go rpc.ServeConn(struct {
		io.Reader
		io.WriteCloser
	}{requests, os.Stdout})
	_, _ = io.Copy(feed, os.Stdin) // ServeConn itself would wait for calls that block
}

type Driver struct {
	node  *quorumlock.Node
	holds sync.Map // protocol.Hold to *quorumlock.Hold
}

// usePeers is set by peers.go, which is left out for releases without Options.Peers.
var usePeers func(*quorumlock.Options, []string)

// useDiscover is set by discover.go, which is left out for releases without Options.Discover.
var useDiscover func(options *quorumlock.Options, listFile string)

// useSecrets is set by secrets.go, which is left out for releases without Options.Secrets.
var useSecrets func(*quorumlock.Options, protocol.Auth)

func (d *Driver) Open(r protocol.Replica, _ *protocol.None) (err error) {
	options := quorumlock.Options{
		ReplicaID: r.ID, Address: r.Address, Listen: r.Listen, Members: r.Members, Join: len(r.Members) == 0,
		Dir: r.Dir, Restore: r.Restore, Groups: r.Groups,
		SessionTTL: r.TTL, ElectionTimeout: 400 * time.Millisecond, Logger: slog.Default(),
	}
	if r.ElectionTimeout != 0 {
		options.ElectionTimeout = r.ElectionTimeout
	}
	if len(r.Peers) > 0 {
		usePeers(&options, r.Peers)
	}
	if r.ListFile != "" {
		useDiscover(&options, r.ListFile)
	}
	if r.IsTemporary {
		options.Dir = ""
		if err := os.Setenv("TMPDIR", r.Dir); err != nil {
			return err
		}
	}
	if dir := r.Auth.TLSDir; dir != "" {
		options.TLS = &quorumlock.TLSFiles{Cert: dir + "/tls.crt", Key: dir + "/tls.key", CA: dir + "/ca.crt"}
	}
	if len(r.Auth.Secrets) > 0 || r.Auth.AllowPlaintext {
		useSecrets(&options, r.Auth)
	}
	d.node, err = open(r, options)
	return err
}

func (d *Driver) Ready(protocol.None, *protocol.None) error { return d.node.Ready(ctx) }

func (d *Driver) Shutdown(protocol.None, *protocol.None) error { return d.node.Shutdown(ctx) }

func (d *Driver) Levels(_ protocol.None, levels *protocol.Levels) error {
	status := d.node.Status()
	*levels = protocol.Levels{InForce: status.Level, Max: status.MaxLevel}
	return nil
}

func (d *Driver) Acquire(r protocol.Request, granted *protocol.Hold) error {
	var options []quorumlock.AcquireOption
	if r.LockDelay > 0 {
		options = append(options, quorumlock.LockDelay(r.LockDelay))
	}
	if r.MinHold > 0 {
		options = append(options, quorumlock.MinHold(r.MinHold))
	}
	acquire := d.node.Acquire
	if r.Try {
		acquire = d.node.TryAcquire
	}
	hold, err := acquire(ctx, r.Name, options...)
	if r.Try && errors.Is(err, quorumlock.ErrHeld) {
		return nil
	}
	if err == nil {
		*granted = d.remember(hold)
	}
	return err
}

func (d *Driver) remember(hold *quorumlock.Hold) protocol.Hold {
	id := protocol.Hold{Name: hold.Name(), Token: uint64(hold.Token())}
	d.holds.Store(id, hold)
	return id
}

func (d *Driver) hold(id protocol.Hold) *quorumlock.Hold {
	hold, _ := d.holds.Load(id)
	return hold.(*quorumlock.Hold)
}

func (d *Driver) Remaining(id protocol.Hold, left *time.Duration) error {
	*left = d.hold(id).Remaining()
	return d.hold(id).Err()
}

func (d *Driver) Validate(id protocol.Hold, _ *protocol.None) error { return d.hold(id).Validate(ctx) }

func (d *Driver) Release(id protocol.Hold, _ *protocol.None) error {
	defer d.holds.Delete(id)
	return d.hold(id).Release(ctx)
}

func (d *Driver) Holders(name string, holds *[]protocol.Hold) error {
	info, err := d.node.Describe(ctx, name)
	for _, h := range info.Holders {
		*holds = append(*holds, protocol.Hold{Name: name, Token: uint64(h.Token)})
	}
	return err
}

func (d *Driver) Claim(t protocol.Tick, claimed *bool) (err error) {
	*claimed, err = d.node.ClaimTick(ctx, t.Job, t.Tick)
	return err
}

func (d *Driver) Members(_ protocol.None, members *[]protocol.Member) error {
	all, err := admin(d.node).Members(ctx)
	for _, m := range all {
		*members = append(*members, protocol.Member{ID: m.ID, Address: m.Address, Voting: m.Voting})
	}
	return err
}

func (d *Driver) Add(m protocol.Member, _ *protocol.None) error {
	return admin(d.node).AddReplica(ctx, m.ID, m.Address)
}

func (d *Driver) Remove(id uint64, _ *protocol.None) error {
	return admin(d.node).RemoveReplica(ctx, id)
}

func (d *Driver) Backup(path string, _ *protocol.None) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(admin(d.node).Backup(ctx, f), f.Close())
}
