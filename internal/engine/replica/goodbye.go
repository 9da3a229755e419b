package replica

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// leaveTimeoutFactor bounds a goodbye to a replica that could be reached before, in multiples of peer.BaseTimeout. A goodbye is sent
// only once, and a busy machine takes a while to greet.
const leaveTimeoutFactor = 3

// Goodbye tells all others that this incarnation ends. If a majority is down, a replica that does
// not hear it cannot tell this one's end from a cut of the network, and waits for the TTL when
// it shuts down too. So it also goes to a replica that could not be reached of late, but does not wait as
// long: most likely that one is down.
func (r *Replica) Goodbye() {
	if !r.beginCall() {
		return
	}
	defer r.endCall()
	r.mu.Lock()
	participating := r.bootstrap.participating
	r.mu.Unlock()
	if !participating {
		return // no message passes before the bootstrap, and nobody counts on this replica
	}
	epoch := binary.BigEndian.AppendUint64(nil, r.self.Epoch)
	unreachable := r.peers.Unreachable()
	var all sync.WaitGroup
	for id := range r.peers.Met() {
		if r.registry.store.Removed(id) {
			continue
		}
		timeout := probeTimeout(r.electionTimeout)
		if unreachable[id] == nil {
			timeout = leaveTimeoutFactor * peer.BaseTimeout(r.electionTimeout)
		}
		all.Go(func() {
			if err := r.sendOnce(id, kindLeaveNotice, epoch, timeout+r.schedulingSlack(raft.GreetWaits)); err != nil {
				r.logger.Debug("goodbye not sent", "to", id, "err", err)
			}
		})
	}
	all.Wait()
}

// sendOnce sends one frame on a connection of its own, and waits until it is handled or the timeout has expired.
func (r *Replica) sendOnce(to uint64, kind peer.Kind, payload []byte, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := r.peers.Dial(ctx, to, r.registry.Address(to))
	if err != nil {
		return err
	}
	defer conn.Shutdown(ctx)
	return conn.Send(kind, payload)
}

// handleLeaveNotice notes that an incarnation of another replica has ended.
func (r *Replica) handleLeaveNotice(from, epoch uint64) {
	r.mu.Lock()
	r.leftEpochs[from] = max(r.leftEpochs[from], epoch)
	notify := r.events.Departed
	r.mu.Unlock()
	if notify != nil {
		notify()
	}
}

// Departed returns the replicas whose latest incarnation has ended.
func (r *Replica) Departed() map[uint64]bool {
	met := r.peers.Met()
	r.mu.Lock()
	defer r.mu.Unlock()
	left := make(map[uint64]bool)
	for id, epoch := range r.leftEpochs {
		if met[id] <= epoch {
			left[id] = true
		}
	}
	return left
}
