package discovery

import (
	"errors"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
)

// This file lets a resumed replica wait for space on its volume. The instance follows its cluster meanwhile, so its
// proof cannot go stale. See "A full volume at a restart" in docs/design/storage.md.

// lacksSpaceToResumeLocked reports whether h is a resumed replica that a full volume has kept from starting. A start
// goes on after the replica has opened, since the first handshake with each peer writes too.
func (in *Instance) lacksSpaceToResumeLocked(h *hosted, err error) bool {
	ranFor := in.Uptime() - in.state.FollowedSince()
	isStarting := h.reopening != nil || ranFor < in.times.Stuck
	isIntact := dir.IsVolumeFull(err) && !errors.Is(err, raftlog.ErrWriteback)
	return h.resumed != nil && isStarting && isIntact
}

// awaitsSpaceLocked reports whether h, which has ended with err, should be opened again. It notes when the wait began.
func (in *Instance) awaitsSpaceLocked(h *hosted, err error) bool {
	isWanted := h.ctx.Err() == nil && h.StopCause() == nil
	if !isWanted || !in.lacksSpaceToResumeLocked(h, err) {
		return false
	}
	if h.fullSince == 0 {
		h.fullSince = max(in.Uptime(), 1)
		in.Log.Warn("the volume is full: the replica of the former process waits for space", "replica", h.ID, "err", err)
	}
	// The wait ends within the backoff after a failure. So when this instance may bootstrap again, those that have restarted
	// with it have given up too. The end of their attempts would make them refuse the proposal.
	limit := in.times.MinHostBackoff - in.times.Unit
	return in.Uptime() < h.fullSince+limit
}

// reopenLaterLocked replaces h, which has stopped, by another attempt on the same directory.
func (in *Instance) reopenLaterLocked(h *hosted, cause error) {
	h.stop(cause)
	in.state.EndReplica(h.Replica)
	in.hostRecordedLocked(h.resumed.AfterOpening(), in.times.Round)
	in.hosted.fullSince = h.fullSince
	in.signalLocked()
}
