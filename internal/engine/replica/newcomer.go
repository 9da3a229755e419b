package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// A Joiner is a directory without a replica id. It asks the listed addresses until it can bootstrap a cluster with them, or
// is admitted to theirs. docs/design/healing.md has the argument.
type Joiner struct {
	cfg             Config
	dir             *directory
	peers           *peer.Transport
	seenBootstrapID string // see peer.Standing; dir.mu guards it

	listeningSince  time.Time   // when it began to listen
	allEmptySince   time.Time   // since when every round has found the same empty directories at all addresses; zero if the last did not
	dialedByCluster atomic.Bool // by a replica of a running cluster
}

// A Wait says why a newcomer has no id yet.
type Wait struct {
	Reason     string
	NoMajority bool // a cluster exists, and too few of its replicas answer
}

// StoredID returns the id of the replica that has taken part from dir, or 0.
func StoredID(dir string) uint64 {
	m, err := readMarker(dir)
	if err != nil || m.State != stateBootstrapped && !m.Removed {
		return 0 // NewNewcomer reports a marker that it cannot read
	}
	return m.Replica
}

// NewNewcomer takes cfg.Dir, in which no replica has taken part, and answers at cfg.Listen. Close must follow.
func NewNewcomer(cfg Config) (*Joiner, error) {
	if cfg.RestoreErr != nil && !errors.Is(cfg.RestoreErr, fs.ErrNotExist) { // one that joins needs no backup
		return nil, cfg.RestoreErr
	}
	dir, err := acquireDirectory(cfg, (*directory).checkUnused)
	if err != nil {
		return nil, err
	}
	listener, err := cfg.listen()
	if err != nil {
		dir.release()
		return nil, listenError(cfg, err)
	}
	if err := dir.startDiscovery(cfg); err != nil {
		_ = listener.Close()
		dir.release()
		return nil, err
	}
	n := &Joiner{cfg: cfg, dir: dir, listeningSince: time.Now()}
	n.peers = peer.New(peer.Config{
		Self:     peer.Identity{Cluster: cfg.Cluster, Address: cfg.Address, Election: cfg.ElectionTimeout},
		Listener: listener, Network: cfg.network(), TLS: cfg.Certificates,
		Standing: n.handleDiscovery, Sought: func() { n.dialedByCluster.Store(true) }, Logger: cfg.Logger, Allowance: cfg.Allowance,
	})
	return n, nil
}

// checkUnused refuses a directory that holds anything but a first start that exchanged no message.
func (d *directory) checkUnused(Config) (err error) {
	switch d.marker, err = readMarker(d.path); {
	case errors.Is(err, fs.ErrNotExist):
		return d.checkEmpty()
	case err != nil:
		return err
	case d.marker.State == stateBootstrapped || d.marker.Removed:
		return fmt.Errorf("%w: another process has just started replica %d in %s", ErrDirectory, d.marker.Replica, d.path)
	}
	return nil
}

// startDiscovery continues the discovery of an earlier start, or begins one.
func (d *directory) startDiscovery(cfg Config) error {
	f := d.discovery
	if f.Cluster != cfg.Cluster {
		f = newDiscoveryState(cfg.Cluster, cfg.Address, false)
	} else if f.Used || !hostport.Same(f.Address, cfg.Address) { // the rest was lost, or it may be a clone
		f = newDiscoveryState(cfg.Cluster, cfg.Address, f.ClusterSeen || f.BootstrapID != "")
	}
	if d.marker.Replica != 0 && d.marker.diskID() != f.DiskID {
		if err := d.discard(); err != nil {
			return err
		}
	}
	return d.writeDiscovery(f)
}

// Close gives the port and the directory back. It is idempotent.
func (j *Joiner) Close() error {
	defer j.dir.release()
	return j.peers.Close()
}

func (j *Joiner) handleDiscovery(peer.Query) peer.Standing {
	j.dir.mu.Lock()
	defer j.dir.mu.Unlock()
	f := &j.dir.discovery
	s := j.cfg.discoveryResponse(f.DiskID)
	s.Backup, s.Seen, s.Join = j.cfg.Backup, j.seenBootstrapID, j.cfg.Join
	if s.Heard = f.ClusterSeen; len(f.InitialMembers) > 0 {
		s.Confirmed = f.BootstrapID
	}
	return s
}

// Run returns the configuration for Open once the directory has an id. It tells onWait what it waits for meanwhile.
func (j *Joiner) Run(ctx context.Context, onWait func(Wait)) (Config, error) {
	delay := min(max(j.cfg.ElectionTimeout/4, 50*time.Millisecond), time.Second)
	var results []probeResult
	for j.dir.discovery.Replica == 0 {
		results = probePeers(ctx, j.peers, &j.cfg)
		if err := ctx.Err(); err != nil {
			return Config{}, err
		}
		wait, err := j.advance(ctx, results)
		if err != nil {
			return Config{}, err
		}
		if wait.Reason == "" {
			continue
		}
		onWait(wait)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	return j.config(results), nil
}

// advance takes the step that a round of answers allows, or returns what is missing.
func (j *Joiner) advance(ctx context.Context, results []probeResult) (Wait, error) {
	f := j.dir.discovery
	switch {
	case len(f.InitialMembers) > 0 && slices.ContainsFunc(results, func(a probeResult) bool { return a.isReplica() && a.Founding == f.BootstrapID }):
		return Wait{}, j.assignInitialID()
	case f.ClusterSeen:
		return j.requestJoin(ctx, results)
	case slices.ContainsFunc(results, func(a probeResult) bool { return a.isReplica() || a.err == nil && a.Heard }):
		f.ClusterSeen = true
		return Wait{}, j.dir.writeDiscovery(f)
	}
	return j.tryBootstrap(results)
}

// config returns the options of the first start.
func (j *Joiner) config(results []probeResult) Config {
	cfg, f := j.cfg, j.dir.discovery
	cfg.ReplicaID = f.Replica
	if len(f.InitialMembers) > 0 {
		cfg.Join, cfg.Members = false, make(map[uint64]string)
		for i, other := range f.InitialMembers {
			cfg.Members[uint64(i+1)] = other.Address
		}
		return cfg
	}
	cfg.Join, cfg.Restore, cfg.Backup, cfg.RestoreErr = true, "", "", nil
	cfg.Contacts = replicaAddresses(results, f.BootstrapID)
	return cfg
}

// An probeResult is what runs at one of the listed addresses.
type probeResult struct {
	peer.Standing
	address string // as it is listed
	err     error  // why the Standing is zero
}

func (p probeResult) isReplica() bool { return p.Replica != 0 }
func (p probeResult) canAdmit() bool  { return p.Admits && p.Quorum }

// probePeers asks all listed addresses but the own one at once. The answers are in the order of the list. Once a member can admit,
// a host that hangs is not waited for.
func probePeers(ctx context.Context, peers *peer.Transport, cfg *Config) []probeResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var results []probeResult
	for _, address := range cfg.Peers {
		if !hostport.Same(address, cfg.Address) {
			results = append(results, probeResult{address: address})
		}
	}
	var all sync.WaitGroup
	for i := range results {
		all.Go(func() {
			if results[i] = probeAddress(ctx, peers, results[i].address, peer.Query{}); results[i].canAdmit() {
				time.AfterFunc(probeTimeout(cfg.ElectionTimeout), cancel)
			}
		})
	}
	all.Wait()
	return results
}

// probeAddress takes no answer from a replica that may never be part of a cluster.
func probeAddress(ctx context.Context, peers *peer.Transport, address string, q peer.Query) probeResult {
	s, err := peers.Discover(ctx, address, q)
	switch {
	case err != nil:
		err = unreachableReason(err)
	case s.Waits:
		err = errors.New("it waits to bootstrap from Options.Members")
	default:
		return probeResult{Standing: s, address: address}
	}
	return probeResult{address: address, err: err}
}

// replicaAddresses returns the addresses of the replicas that answered, but for those of another founding. One that has met
// nobody is left out too: it leads to no cluster, and would take whoever greets it first for its own.
func replicaAddresses(results []probeResult, bootstrapID string) map[uint64]string {
	found := make(map[uint64]string)
	for _, a := range results {
		if a.isReplica() && !a.Unmet && !peer.FoundedApart(a.Founding, bootstrapID) {
			found[a.Replica] = a.address
		}
	}
	return found
}
