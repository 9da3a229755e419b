package peer

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

const (
	minAnnounceBackoff = 200 * time.Millisecond
	maxAnnounceBackoff = 2 * time.Second
)

// announceTimeout bounds one round of Announce, in multiples of BaseTimeout, the unit of all network timeouts.
const announceTimeout = 3

// AnnounceTime returns how long a replica must listen to be sure of a handshake from every running peer that knows it
// and can reach it. election is the election timeout. That is the longest attempt, the longest backoff, and one more
// attempt.
func AnnounceTime(election time.Duration) time.Duration {
	return 2*announceTimeout*BaseTimeout(election) + maxAnnounceBackoff
}

// Probe performs a handshake with all addresses concurrently, and returns when all have finished or ctx is done. It
// returns the replicas that accepted this one, and the rejections. A replica found at another's address yields a
// CodeReplica rejection. Replicas that did not respond are in neither result.
func (t *Transport) Probe(ctx context.Context, addresses map[uint64]string) (accepted []uint64, rejections []*Rejection) {
	return t.ProbeFunc(ctx, addresses, func(int) {})
}

// ProbeFunc is like Probe, but also calls welcomed after each successful handshake with the count so far. The calls are
// serialized.
func (t *Transport) ProbeFunc(ctx context.Context, addresses map[uint64]string,
	welcomed func(n int)) (accepted []uint64, rejections []*Rejection) {
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for id, addr := range addresses {
		if id == t.cfg.Self.Replica {
			continue
		}
		wg.Go(func() {
			conn, err := t.Dial(ctx, id, addr)
			mu.Lock()
			defer mu.Unlock()
			var (
				r     *Rejection
				other *wrongReplicaError
			)
			switch {
			case err == nil:
				conn.Close()
				accepted = append(accepted, id)
				welcomed(len(accepted))
			case errors.As(err, &r):
				rejections = append(rejections, r)
			case errors.As(err, &other): // TLS detects the wrong replica before it can send a rejection
				rejections = append(rejections, &Rejection{Code: CodeReplica, By: other.replica, Text: other.Error()})
			}
		})
	}
	wg.Wait()
	slices.Sort(accepted)
	slices.SortFunc(rejections, func(a, b *Rejection) int { return int(a.By) - int(b.By) })
	return accepted, rejections
}

// Announce dials the given replicas and all peers in the Store until each has accepted a handshake. Every peer thus
// records this replica's current boot (process start), and shares the peers that it knows, even if Raft sends it no
// messages. An inbound handshake does not count, since the dialer may still reject the response. Announce returns
// immediately, and continues in the background until the Transport is closed.
func (t *Transport) Announce(replicas []uint64, route Route) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	t.workers.Go(func() {
		delays := backoff.Exponential{Min: minAnnounceBackoff, Max: maxAnnounceBackoff}
		for {
			changed := t.cfg.Store.changeSignal()
			missing := t.notWelcomedBy(t.cfg.Store.withKnownPeers(replicas))
			var retry <-chan time.Time
			if len(missing) > 0 {
				t.announceOnce(missing, route)
				retry = time.After(delays.Next())
			}
			select {
			case <-t.stop:
				return
			case <-changed:
				delays.Reset()
			case <-retry:
			}
		}
	})
}

func (t *Transport) announceOnce(missing []uint64, route Route) {
	addrs := make(map[uint64]string)
	for _, id := range missing {
		addrs[id] = route.Address(id)
	}
	ctx, cancel := context.WithTimeout(t.ctx, t.baseTimeouts(announceTimeout)+t.slack())
	defer cancel()
	t.Probe(ctx, addrs)
	for _, id := range t.notWelcomedBy(missing) {
		route.Failed(id, addrs[id])
	}
}

// notWelcomedBy returns the subset of replicas that have not yet accepted a handshake from this replica.
func (t *Transport) notWelcomedBy(replicas []uint64) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	var missing []uint64
	for _, id := range replicas {
		if id != t.cfg.Self.Replica && !t.welcomed[id] {
			missing = append(missing, id)
		}
	}
	return missing
}

// PeerEpochs returns the latest epoch (boot number) of every peer whose handshake this replica accepted, in either
// direction.
func (t *Transport) PeerEpochs() map[uint64]uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	epochs := make(map[uint64]uint64)
	for id, last := range t.peers {
		epochs[id] = last.epoch
	}
	return epochs
}
