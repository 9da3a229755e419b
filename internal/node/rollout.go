package node

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// ProbeRollout takes in whether the probe of a rolling update has found the node ready. It says why the probe should
// pass although the node is not, or returns "".
func (n *Node) ProbeRollout(isReady bool) string {
	if in, ok := n.role.(*Instance); ok {
		return in.discovery.ProbeRollout(isReady)
	}
	return ""
}

// CheckCredentials names a running peer that the rolling update would cut off, or returns nil. isReady says whether the
// probe has found the node ready. Only then does it wait for the peers, until ctx ends.
func (n *Node) CheckCredentials(ctx context.Context, isReady bool) error {
	switch {
	case n.credentials == nil:
		return nil
	case isReady:
		return n.credentials.await(ctx)
	}
	_, refusal := n.credentials.start(false /* isReady */)
	return refusal
}

// setRefused keeps the slots of the fast tier away from a replica that a running peer cannot reach. That peer would lose
// its locks in them.
func (n *Node) setRefused(isRefused bool) {
	if r, err := n.Replica(); err == nil {
		r.Monitor.Delays.DeclineDuties(isRefused)
	}
}

// findRefuser implements credentialsCheck.findRefuser.
func (r *Replica) findRefuser(ctx context.Context) (name string, err error) {
	if !r.local.Manager.IsReady() { // the health names the replicas that it lacks
		return "", nil
	}
	// Each start dials all known replicas until they accept, so Unreachable also has the non-voters that refuse.
	before := r.local.Observation()
	ids := slices.Collect(maps.Keys(before.Voters))
	for id := range before.Unreachable {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	ids = slices.DeleteFunc(ids, func(id uint64) bool { // do not wait for a replica that is known to be down
		err := before.Unreachable[id]
		return err != nil && !mayBeRefusal(err)
	})
	alive := r.local.Host().Alive(ctx, ids)
	after := r.local.Observation()
	for _, id := range slices.Sorted(maps.Keys(after.Unreachable)) {
		if err := after.Unreachable[id]; alive[id] && mayBeRefusal(err) {
			return printable.Escape(fmt.Sprintf("replica %d at %s", id, after.Addresses[id])), err
		}
	}
	return "", nil
}

// mayBeRefusal reports whether a dial to a running replica has failed for its credentials. A replica of an earlier
// release without TLS only closes the connection.
func mayBeRefusal(err error) bool { return peer.IsAuthError(err) || peer.MayLackTLS(err) }
