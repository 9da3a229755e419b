package health

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/locktype"
)

// A voter with one of these errors responds, but too slowly.
var (
	errDistant = errors.New("too long for the election timeout")
	errStarved = errors.New("it is starved of CPU")
)

// Voters returns the health of each voter, as a replica has observed them. A voter is unreachable after
// UnreachableTimeout without contact, or after an election timeout if connections to it fail.
func Voters(o *Observation) (all []locktype.ReplicaHealth) {
	p := o.Replica
	ids := slices.Sorted(maps.Keys(p.Voters))
	for _, id := range ids {
		c := p.Contacts[id]
		v := locktype.ReplicaHealth{ID: id, Address: p.Voters[id], Err: c.Err}
		switch {
		case c.Ago >= 0:
			v.LastContact = p.ObservedAt.Add(-c.Ago)
			v.Reachable = c.Ago < p.ElectionTimeout || c.Err == nil && c.Ago < o.UnreachableTimeout
		case o.Ready: // the voter may be slower to start, and a leader of an earlier release reports no contacts
			v.Reachable = c.Err == nil || p.Uptime < o.UnreachableTimeout
		default: // a dial that is waiting for name resolution has no error yet
			v.Reachable = c.Err == nil && p.Uptime < p.ElectionTimeout
		}
		switch stall := stallError(p.Delays[id].Delays); {
		case stall != nil:
			v.Reachable, v.Err = false, stall
		case !v.Reachable: // it may have died, so the reasons below would mislead
		case c.SnapshotStatus != "":
			v.Reachable, v.Err = false, errors.New(c.SnapshotStatus)
		case c.RoundTrip > 0:
			v.Reachable, v.Err = false, fmt.Errorf("its round trip of %v is %w of %v", c.RoundTrip.Round(p.ElectionTimeout/10), errDistant, p.ElectionTimeout)
		}
		all = append(all, v)
	}
	// The reads of an isolated replica fail however much CPU it gets.
	isIsolated := len(all) > 1 && !slices.ContainsFunc(all, func(v locktype.ReplicaHealth) bool { return v.ID != p.ID && responds(v) })
	if self := slices.Index(ids, p.ID); self >= 0 && p.ReadStall > 0 && !isIsolated {
		all[self].Reachable, all[self].Err = false, stallError(raft.Delays{ReadStall: p.ReadStall})
	}
	return all
}

func responds(v locktype.ReplicaHealth) bool {
	return v.Reachable || errors.Is(v.Err, errDistant) || errors.Is(v.Err, errStarved)
}

func countResponding(voters []locktype.ReplicaHealth) int {
	return len(slices.DeleteFunc(slices.Clone(voters), func(v locktype.ReplicaHealth) bool { return !responds(v) }))
}

// hasLostDisk reports whether the process at a voter's address rejects connections because its data directory is empty.
func hasLostDisk(r locktype.ReplicaHealth) bool {
	rejection, ok := errors.AsType[*peer.Rejection](r.Err)
	return ok && rejection.Code == peer.CodeEmptyDirectory
}

// stallError returns an error if the report shows a stalled disk or stalled reads.
func stallError(d raft.Delays) error {
	switch {
	case d.Stall > 0:
		return fmt.Errorf("its disk is stalled: a write has not completed for %v", roundStall(d.Stall))
	case d.ReadStall > 0:
		return fmt.Errorf("%w, and has served no read for %v", errStarved, roundStall(d.ReadStall))
	}
	return nil
}

func roundStall(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }
