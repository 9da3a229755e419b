package fast

// provenCandidates returns the slot's candidates that are not newcomers. An owner that can keep the slot offers it to no
// others.
func (o *ownedSlot) provenCandidates() []uint64 {
	return o.tier.monitor.Newcomers.Exclude(o.tier.candidates())
}

// maybeHandOverToProven passes on a slot that this replica has got although it is a newcomer: the proven voters did not
// respond, or the replica that chose it had not heard the announcement.
func (o *ownedSlot) maybeHandOverToProven() {
	replica, targets := o.tier.replica, o.provenCandidates()
	if len(targets) == 0 || replica.Uptime() < o.handoverRetryAt {
		return
	}
	if to := targets[o.handoverFailures%len(targets)]; to != replica.ReplicaID() { // it may just have become proven
		o.tryHandOver(to)
	}
}
