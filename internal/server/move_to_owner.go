package server

import (
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A relay doubles the cost of a fast lock. So a replica asks its busy clients to move their main link to the owner of the fast
// tier. See "Moving to the owner" in docs/design/fast-tier.md.

const (
	// relayedBeforeMove is how many batches a replica relays for a client before it asks that client to move. A move
	// costs about as much as relaying that many.
	relayedBeforeMove = 64
	// askAgainFactor spaces out the requests to a client that stays, as one does that cannot reach the owner.
	askAgainFactor = 4
	// ownerMovesPerElection bounds a replica's requests in each election timeout, so that the handshakes delay no renewal.
	ownerMovesPerElection = 50
)

var errNotWanted = errors.New("quorumlock: the client wants another replica, or one that is not slow")

func newMoveLimiter(electionTimeout time.Duration) *rate.Limiter {
	return rate.NewLimiter(rate.Every(electionTimeout/ownerMovesPerElection), ownerMovesPerElection/10)
}

// A relayCount counts the batches that a replica relays to other replicas for the streams of one main link.
type relayCount struct {
	batches atomic.Uint64
	askedAt atomic.Uint64 // batches at the last request to move
}

// countRelayed counts a batch for a slot, and asks the client to move once it is busy.
func (r *Replica) countRelayed(main *clientConn) {
	count := &main.relayed
	batches := count.batches.Add(1)
	if batches < max(relayedBeforeMove, askAgainFactor*count.askedAt.Load()) || !r.moveLimiter.AllowN(r.Clock.Now(), 1) {
		return
	}
	count.askedAt.Store(batches)
	r.Go(func() { // the caller must not wait for the state machine
		owner := r.ownerOfMostSlots()
		r.Mu.Lock()
		defer r.Mu.Unlock()
		// A quota counts at each replica separately, so a tenant's clients would have less of it if they all moved.
		if owner != 0 && owner != r.ReplicaID() && !main.usage.HasQuotas() {
			notice := r.groups[0].statusLocked(main)
			notice.MoveTo = owner
			main.enqueueLocked(outboxItem{frame: protocol.JSONFrame(protocol.FrameLeader, notice)})
		}
	})
}

// ownerOfMostSlots returns the replica that owns more than half of the slots in use, or 0. Clients would otherwise go back and
// forth between several owners.
func (r *Replica) ownerOfMostSlots() uint64 {
	owned := make(map[uint64]int)
	for slot := range shard.Slots {
		owned[r.cfg.Slots.OwnerOf(slot)]++
	}
	inUse := shard.Slots - owned[0]
	for owner, slots := range owned {
		if owner != 0 && 2*slots > inUse {
			return owner
		}
	}
	return 0
}

// checkTakesClient rejects a client that looks for another replica. A slow replica rejects it too, and need not send it away again.
// So does a replica that is about to stop.
func (r *Replica) checkTakesClient(h *protocol.Hello) error {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	if r.refusesLocked(h.Client) {
		return errReplicaLeaves
	}
	if wanted := h.WantedReplica; wanted != 0 && (wanted != r.ReplicaID() || r.slowEnded != nil) {
		return errNotWanted
	}
	return nil
}
