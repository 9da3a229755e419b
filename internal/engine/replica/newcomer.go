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

// A Newcomer is a directory without a replica id. It asks the listed addresses until it can bootstrap a cluster with them, or
// is admitted to theirs. docs/design/healing.md has the argument.
type Newcomer struct {
	cfg   Config
	dir   *directory
	peers *peer.Transport
	seen  string // see peer.Standing; dir.mu guards it

	since  time.Time   // when it began to listen
	empty  time.Time   // since when every round has found the same empty directories at all addresses; zero if the last did not
	sought atomic.Bool // by a replica of a running cluster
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
func NewNewcomer(cfg Config) (*Newcomer, error) {
	if cfg.RestoreErr != nil && !errors.Is(cfg.RestoreErr, fs.ErrNotExist) { // one that joins needs no backup
		return nil, cfg.RestoreErr
	}
	dir, err := claim(cfg, (*directory).checkUnused)
	if err != nil {
		return nil, err
	}
	listener, err := cfg.listen()
	if err != nil {
		dir.release()
		return nil, listenError(cfg, err)
	}
	if err := dir.beginDiscovery(cfg); err != nil {
		_ = listener.Close()
		dir.release()
		return nil, err
	}
	n := &Newcomer{cfg: cfg, dir: dir, since: time.Now()}
	n.peers = peer.New(peer.Config{
		Self:     peer.Identity{Cluster: cfg.Cluster, Address: cfg.Address, Election: cfg.ElectionTimeout},
		Listener: listener, Network: cfg.network(), TLS: cfg.Certificates,
		Standing: n.standing, Sought: func() { n.sought.Store(true) }, Logger: cfg.Logger, Allowance: cfg.Allowance,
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

// beginDiscovery continues the discovery of an earlier start, or begins one.
func (d *directory) beginDiscovery(cfg Config) error {
	f := d.discovery
	if f.Cluster != cfg.Cluster {
		f = newDiscovery(cfg.Cluster, cfg.Address, false)
	} else if f.Used || !hostport.Same(f.Address, cfg.Address) { // the rest was lost, or it may be a clone
		f = newDiscovery(cfg.Cluster, cfg.Address, f.Heard || f.Founding != "")
	}
	if d.marker.Replica != 0 && d.marker.storage() != f.Storage {
		if err := d.discard(); err != nil {
			return err
		}
	}
	return d.writeDiscovery(f)
}

// Close gives the port and the directory back. It is idempotent.
func (n *Newcomer) Close() error {
	defer n.dir.release()
	return n.peers.Close()
}

func (n *Newcomer) standing(peer.Query) peer.Standing {
	n.dir.mu.Lock()
	defer n.dir.mu.Unlock()
	f := &n.dir.discovery
	s := n.cfg.standing(f.Storage)
	s.Backup, s.Seen, s.Join = n.cfg.Backup, n.seen, n.cfg.Join
	if s.Heard = f.Heard; len(f.Founders) > 0 {
		s.Confirmed = f.Founding
	}
	return s
}

// Run returns the configuration for Open once the directory has an id. It tells onWait what it waits for meanwhile.
func (n *Newcomer) Run(ctx context.Context, onWait func(Wait)) (Config, error) {
	pause := min(max(n.cfg.ElectionTimeout/4, 50*time.Millisecond), time.Second)
	var answers []answer
	for n.dir.discovery.Replica == 0 {
		answers = survey(ctx, n.peers, &n.cfg)
		if err := ctx.Err(); err != nil {
			return Config{}, err
		}
		wait, err := n.advance(ctx, answers)
		if err != nil {
			return Config{}, err
		}
		if wait.Reason == "" {
			continue
		}
		onWait(wait)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
	return n.config(answers), nil
}

// advance takes the step that a round of answers allows, or returns what is missing.
func (n *Newcomer) advance(ctx context.Context, answers []answer) (Wait, error) {
	f := n.dir.discovery
	switch {
	case len(f.Founders) > 0 && slices.ContainsFunc(answers, func(a answer) bool { return a.isReplica() && a.Founding == f.Founding }):
		return Wait{}, n.found()
	case f.Heard:
		return n.apply(ctx, answers)
	case slices.ContainsFunc(answers, func(a answer) bool { return a.isReplica() || a.err == nil && a.Heard }):
		f.Heard = true
		return Wait{}, n.dir.writeDiscovery(f)
	}
	return n.bootstrap(answers)
}

// config returns the options of the first start.
func (n *Newcomer) config(answers []answer) Config {
	cfg, f := n.cfg, n.dir.discovery
	cfg.ReplicaID = f.Replica
	if len(f.Founders) > 0 {
		cfg.Join, cfg.Members = false, make(map[uint64]string)
		for i, other := range f.Founders {
			cfg.Members[uint64(i+1)] = other.Address
		}
		return cfg
	}
	cfg.Join, cfg.Restore, cfg.Backup, cfg.RestoreErr = true, "", "", nil
	cfg.Contacts = replicasAmong(answers, f.Founding)
	return cfg
}

// An answer is what runs at one of the listed addresses.
type answer struct {
	peer.Standing
	address string // as it is listed
	err     error  // why the Standing is zero
}

func (a answer) isReplica() bool { return a.Replica != 0 }
func (a answer) canAdmit() bool  { return a.Admits && a.Quorum }

// survey asks all listed addresses but the own one at once. The answers are in the order of the list. Once a member can admit,
// a host that hangs is not waited for.
func survey(ctx context.Context, peers *peer.Transport, cfg *Config) []answer {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var answers []answer
	for _, address := range cfg.Peers {
		if !hostport.Same(address, cfg.Address) {
			answers = append(answers, answer{address: address})
		}
	}
	var all sync.WaitGroup
	for i := range answers {
		all.Go(func() {
			if answers[i] = ask(ctx, peers, answers[i].address, peer.Query{}); answers[i].canAdmit() {
				time.AfterFunc(probeTimeout(cfg.ElectionTimeout), cancel)
			}
		})
	}
	all.Wait()
	return answers
}

// ask takes no answer from a replica that may never be part of a cluster.
func ask(ctx context.Context, peers *peer.Transport, address string, q peer.Query) answer {
	s, err := peers.Discover(ctx, address, q)
	switch {
	case err != nil:
		err = reason(err)
	case s.Waits:
		err = errors.New("it waits to bootstrap from Options.Members")
	default:
		return answer{Standing: s, address: address}
	}
	return answer{address: address, err: err}
}

// replicasAmong returns the addresses of the replicas that answered, but for those of another founding. One that has met
// nobody is left out too: it leads to no cluster, and would take whoever greets it first for its own.
func replicasAmong(answers []answer, founding string) map[uint64]string {
	found := make(map[uint64]string)
	for _, a := range answers {
		if a.isReplica() && !a.Unmet && !peer.FoundedApart(a.Founding, founding) {
			found[a.Replica] = a.address
		}
	}
	return found
}
