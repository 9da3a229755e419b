package replica

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// standing is the part of an answer that replicas and empty directories share.
func (c *Config) standing(storage peer.Storage) peer.Standing {
	return peer.Standing{Cluster: c.Cluster, Address: c.Address, Storage: storage, Groups: c.Groups, Level: c.Level, Peers: c.Peers}
}

// standing answers an empty directory, or a replica that looks for the others.
func (r *Replica) standing(cfg *Config, q peer.Query) peer.Standing {
	s := cfg.standing(r.self.Storage)
	r.mu.Lock()
	running, takesPart, admit, ready := r.running && !r.closed, r.bootstrap.done, r.events.Admit, r.events.Ready
	r.mu.Unlock()
	s.Replica, s.Founding, s.Dir = r.id, r.self.Founding, r.dir.path
	s.Waits = !takesPart && !r.self.Bootstrapped && len(cfg.Peers) == 0
	s.Unmet = r.dir.marker.Joined && len(cfg.Peers) == 0 && len(r.where.book.Addresses()) == 0
	if !running || r.carrier.isolated.Load() {
		return s
	}
	leader, _ := r.shards[0].Leader()
	s.Admits, s.Quorum, s.Leads = len(cfg.Peers) > 0 && admit != nil, r.shards[0].Hears(), leader == r.id
	s.Voters, s.Ready = ids(r.shards[0].Members()), s.Admits && ready != nil && ready()
	if !s.Admits || q.Applicant == nil {
		return s
	}
	applicant, err := r.verify(cfg, q.Applicant)
	if err != nil {
		s.Admission = &peer.Admission{Why: err.Error()}
		return s
	}
	granted := admit(applicant)
	s.Admission = &peer.Admission{Replica: granted.Replica, Replaces: granted.Replaces, Spent: granted.Spent, Why: granted.Why}
	return s
}

// verify calls an applicant back, which with TLS also proves that it has a certificate for its address.
func (r *Replica) verify(cfg *Config, a *peer.Applicant) (raft.Applicant, error) {
	i := slices.IndexFunc(cfg.Peers, func(listed string) bool { return hostport.Same(listed, a.Address) })
	if i < 0 {
		return raft.Applicant{}, fmt.Errorf("%.300q is not among its Peers, %q", a.Address, cfg.Peers)
	}
	switch there := ask(context.Background(), r.peers, cfg.Peers[i], peer.Query{}); {
	case there.err != nil:
		return raft.Applicant{}, fmt.Errorf("it cannot reach %s: %w", there.address, there.err)
	case there.Storage != a.Storage || there.isReplica():
		return raft.Applicant{}, fmt.Errorf("another process answers at %s", there.address)
	case there.Groups != cfg.Groups:
		return raft.Applicant{}, fmt.Errorf("the cluster has %d groups, and Options.Groups is %d", cfg.Groups, there.Groups)
	default:
		return raft.Applicant{Address: there.address, Storage: a.Storage, Level: there.Level}, nil
	}
}

// searchPeers asks the listed addresses while this replica hears no leader: the others may have moved or been replaced, so that
// no recorded address leads to them. It returns when the replica is closed.
func (r *Replica) searchPeers(cfg *Config) {
	again := time.NewTicker(r.try)
	defer again.Stop()
	for {
		select {
		case <-again.C:
		case <-r.closing:
			return
		}
		if r.shards[0].Hears() || r.carrier.isolated.Load() {
			r.reportNoMajority("")
			continue
		}
		answers := survey(context.Background(), r.peers, cfg)
		if moved := r.where.find(replicasAmong(answers, r.self.Founding)); len(moved) > 0 {
			r.greet(context.Background(), moved)
		}
		r.reportNoMajority(recoveryAdvice(answers, len(cfg.Peers)))
	}
}

func (r *Replica) reportNoMajority(advice string) {
	r.mu.Lock()
	report := r.events.NoMajority
	r.mu.Unlock()
	if report != nil {
		report(advice)
	}
}

// PeerLists implements raft.Host.
func (r *Replica) PeerLists(ctx context.Context) map[uint64][]string {
	if !r.enter() {
		return nil
	}
	defer r.leave()
	lists := make(map[uint64][]string)
	for _, a := range survey(ctx, r.peers, &Config{Peers: r.where.listed, Address: r.self.Address, ElectionTimeout: r.try}) {
		if a.isReplica() && !peer.FoundedApart(a.Founding, r.self.Founding) {
			lists[a.Replica] = a.Peers
		}
	}
	return lists
}

// PeerReady implements raft.Host. It goes by storages, since another cluster at these addresses has the same name and ids.
func (r *Replica) PeerReady(ctx context.Context, onRival func()) bool {
	if !r.enter() {
		return false
	}
	defer r.leave()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_, paired := r.Storages()
	var found atomic.Bool
	var all sync.WaitGroup
	for _, address := range r.where.listed {
		if hostport.Same(address, r.self.Address) {
			continue
		}
		all.Go(func() {
			switch a := ask(ctx, r.peers, address, peer.Query{}); {
			case a.Ready && a.Quorum && paired[a.Replica] == a.Storage:
				found.Store(true)
				cancel()
			case a.Founding != "" && a.Founding != r.self.Founding &&
				slices.ContainsFunc(a.Peers, func(listed string) bool { return hostport.Same(listed, r.self.Address) }):
				onRival()
			}
		})
	}
	all.Wait()
	return found.Load()
}

// pairFounders binds the initial ids to the storages that all have confirmed, before the first greeting. So they need no log
// for that, and one that is lost before it has greeted anybody is known by its address. A replica that was admitted
// records the pair that the log has for it, so that no other cluster can claim it.
func (r *Replica) pairFounders(book *peer.Book) error {
	pairs := make(map[uint64]peer.Storage)
	if r.dir.discovered().Replica == r.id {
		pairs[r.id] = r.dir.marker.storage()
	}
	for i, f := range r.dir.discovered().Founders {
		id := uint64(i + 1)
		if pairs[id] = f.Storage; id == r.id {
			continue
		}
		if err := book.Introduce(id, f.Address, time.Now()); err != nil {
			return fmt.Errorf("%w: %w", ErrDirectory, err)
		}
	}
	if _, err := book.Pair(r.id, pairs); err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return nil
}
