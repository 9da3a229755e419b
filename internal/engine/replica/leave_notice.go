package replica

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// leaveTimeoutFactor is the timeout for a leave notice to a reachable peer, in multiples of peer.BaseTimeout. It is
// generous because the notice is sent only once, and a handshake is slow on a busy machine.
const leaveTimeoutFactor = 3

// AnnounceLeave implements raft.Host. It notifies all peers that this process is shutting down. A peer that misses the
// notice cannot distinguish the shutdown from a network partition. That matters when the peer shuts down too, and finds
// no quorum to close the session under which it holds locks. After a notice it can give up at once; without one it
// waits for the session's TTL to expire. The notice therefore also goes to peers that were recently unreachable, but
// with a shorter timeout, since they are probably down.
func (r *Replica) AnnounceLeave() {
	if !r.beginCall() {
		return
	}
	defer r.endCall()
	r.mu.Lock()
	participating := r.bootstrap.participating
	r.mu.Unlock()
	if !participating {
		return // before the bootstrap no message may be sent, and no peer depends on this replica
	}
	epoch := binary.BigEndian.AppendUint64(nil, r.self.Epoch)
	unreachable := r.peers.Unreachable()
	var all sync.WaitGroup
	for id := range r.peers.PeerEpochs() {
		if r.registry.store.Removed(id) {
			continue
		}
		timeout := probeTimeout(r.electionTimeout)
		if unreachable[id] == nil {
			timeout = leaveTimeoutFactor * peer.BaseTimeout(r.electionTimeout)
		}
		all.Go(func() {
			// Under CPU starvation, allow one scheduling delay for each goroutine wakeup of the handshake.
			if err := r.sendOnce(id, kindLeaveNotice, epoch, timeout+r.schedulingSlack(raft.GoroutineWakeupsPerHandshake)); err != nil {
				r.logger.Debug("leave notice not sent", "to", id, "err", err)
			}
		})
	}
	all.Wait()
}

// sendOnce sends one frame on a new connection, and waits until the peer has handled it or the timeout expires.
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

// handleLeaveNotice records that a peer has shut down. epoch is the sequence number of the peer's run that has ended.
func (r *Replica) handleLeaveNotice(from, epoch uint64) {
	r.mu.Lock()
	r.leaveNoticeEpochs[from] = max(r.leaveNoticeEpochs[from], epoch)
	notify := r.events.OnPeerLeft
	r.mu.Unlock()
	if notify != nil {
		notify()
	}
}

// LeftGracefully implements raft.Host. It returns the peers that have sent a leave notice and are not known to have
// restarted.
func (r *Replica) LeftGracefully() map[uint64]bool {
	peerEpochs := r.peers.PeerEpochs()
	r.mu.Lock()
	defer r.mu.Unlock()
	left := make(map[uint64]bool)
	for id, epoch := range r.leaveNoticeEpochs {
		if peerEpochs[id] <= epoch {
			left[id] = true
		}
	}
	return left
}
