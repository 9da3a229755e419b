package discovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// AddStatus adds the cluster's state to s, which has the status of this instance's client.
func (in *Instance) AddStatus(s *locktype.Status) {
	var own locktype.Status
	if r := in.Hosted(); r != nil {
		own = r.Status()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	health, groups := s.Health, []locktype.GroupStatus(nil)
	s.Voters, s.Unreachable = in.following.cluster.voters(), make(map[uint64]error)
	if c := in.cfg.Engine.Certificates; c != nil {
		s.CertificateStart, s.Certificate = c.Validity()
	}
	if led := in.observed.summary; own.Err == nil && own.Voters[own.ReplicaID] != "" {
		s.Client, s.ReplicaID, s.Epoch, s.ClusterID, s.MemberChanges = false, own.ReplicaID, own.Epoch, own.ClusterID, own.MemberChanges
		s.Unreachable, s.Warnings, health, groups = own.Unreachable, own.Warnings, own.Health, own.Groups
	} else if led != nil {
		s.ClusterID, health, groups = led.ClusterID, led.health(), led.Groups
		if !in.hasLeaderLocked() {
			in.reassessVotersLocked(&health)
		}
	}
	for i := range min(len(groups), len(s.Groups)) {
		g := groups[i]
		if s.Client {
			g.Leader, g.Term = s.Groups[i].Leader, s.Groups[i].Term // the client's are more recent
		}
		g.Grants, g.Queued = in.observed.grants[i], in.observed.queued[i]
		s.Groups[i] = g
	}
	s.Health = in.combineHealthLocked(s.Health, health)
	for _, warning := range []string{in.listWarningLocked(), in.rivalWarningLocked(), in.clockWarningLocked(), in.tlsWarningLocked()} {
		if warning != "" {
			s.Warnings = append(s.Warnings, warning)
		}
	}
	if in.isAloneLocked() {
		s.Warnings = append(s.Warnings, aloneWarning)
	}
	if level := in.observed.level(); level > in.MaxLevel {
		s.Warnings = append(s.Warnings, fmt.Sprintf("this instance cannot host a replica: its release supports feature level %d, and the cluster has %d", in.MaxLevel, level))
	}
	if in.hostErr != nil {
		s.Warnings = append(s.Warnings, peer.Printable("this instance's last replica has failed: "+in.hostErr.Error()))
	}
}

// reassessVotersLocked replaces what the last leader reported of the voters with this instance's own contact to them.
func (in *Instance) reassessVotersLocked(h *locktype.Health) {
	h.Reachable = 0
	for i := range h.Replicas {
		voter := &h.Replicas[i]
		r := in.reportFromLocked(voter.Address)
		if voter.Reachable, voter.Err = r != nil && r.hosts(in.following.cluster, voter.ID), nil; voter.Reachable {
			h.Reachable++
		} else if c := in.contacts[voter.Address]; c != nil {
			voter.Err = c.err
		}
	}
}

// combineHealthLocked returns the health of this instance, given that of its client and the last known of its cluster.
func (in *Instance) combineHealthLocked(client, cluster locktype.Health) locktype.Health {
	h, reason := cluster, in.waitReasonLocked()
	switch isDown := client.Level == locktype.HealthNoMajority || in.Uptime()-in.following.quorumAt >= in.silenceLimit(); {
	case client.Level == locktype.HealthFailed:
		h.Level, h.Summary, h.Spare = client.Level, client.Summary, 0
	case client.Level == locktype.HealthStarting || !proc.IsClosed(in.joined):
		h.Level, h.Summary, h.Since = locktype.HealthStarting, cmp.Or(reason, "connecting to a voter"), time.Time{}
	case isDown || !in.following.ran || in.pause.blocks():
		h.Level, h.Summary, h.Spare = locktype.HealthNoMajority, cmp.Or(reason, client.Summary), 0
		h.Since = in.Clock.Now().Round(0).Add(in.following.quorumAt - in.Uptime())
	}
	return h
}

// listProblemLocked says what keeps this instance from finding itself in the list, or "".
func (in *Instance) listProblemLocked() string {
	if in.addressErr != nil && in.list.err == nil {
		return in.addressErr.Error()
	}
	return in.list.problem(in.address)
}

// listWarningLocked says what a problem with the list means for a running cluster, or "".
func (in *Instance) listWarningLocked() string {
	if problem := in.listProblemLocked(); problem != "" && in.hasLeaderLocked() {
		return "no instance can be added, and no lost cluster replaced: " + problem
	}
	return ""
}

// tlsWarningLocked names a listed instance that uses TLS while this one does not, or the reverse, or returns "".
func (in *Instance) tlsWarningLocked() string {
	const advice = ". The two cannot share a cluster, so a rolling update cannot turn TLS on or off: " +
		"undo it, or stop all instances and then start them with the same setting"
	t, suspicion := in.transport.Load(), ""
	for _, address := range in.list.addresses {
		if t == nil || address == in.address || in.reportFromLocked(address) != nil {
			continue
		}
		var err error
		if c := in.contacts[address]; c != nil {
			err = c.err
		}
		switch differs := peer.IsTLSMismatch(err) || t.RefusedForTLS(address); {
		case differs && in.cfg.Engine.Certificates != nil:
			return "Options.TLS is set here, but not at " + peer.Printable(address) + advice
		case differs:
			return "Options.TLS is set at " + peer.Printable(address) + ", but not here" + advice
		case peer.MayLackTLS(err) && suspicion == "" && !in.following.ran: // a proxy for a dead instance does the same
			suspicion = "Options.TLS is set here, and " + peer.Printable(address) + " closes the connection, as an instance without TLS may" + advice
		}
	}
	return suspicion
}

const aloneWarning = "cluster of one: the list of Discover names only this instance, so any others do not share its locks. " +
	"If there are others, discover a name that has a record for each"

// isAloneLocked reports whether the instance runs a cluster by itself, and knows of no other instance. Several such
// clusters all look healthy.
func (in *Instance) isAloneLocked() bool {
	f := &in.following
	return f.ran && f.leader == in.address && len(f.cluster.Members) == 1 && len(in.list.addresses) == 1 && in.list.has(in.address)
}

// WaitReason says what this instance waits for before it can take locks, or "" if it waits for nothing.
func (in *Instance) WaitReason() string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.waitReasonLocked()
}

func (in *Instance) waitReasonLocked() string {
	f := &in.following
	switch {
	case in.pause.isolated:
		return errIsolated.Error() + ": " + in.listProblemLocked()
	case in.pause.resumedAt != 0:
		return errPaused.Error() + ": " + cmp.Or(in.listProblemLocked(), "it is asking the listed addresses")
	case !in.hasLeaderLocked() && f.cluster != nil && !f.ran && f.quiet(in.Uptime()) < settleFactor*in.unit():
		return "a new cluster is starting"
	case !in.hasLeaderLocked() && f.ran:
		return "no leader answers, and no new cluster can be founded yet: " + in.foundingReasonLocked()
	case !in.hasLeaderLocked():
		return "looking for a cluster, and none can be founded yet: " + in.foundingReasonLocked()
	case !f.ran:
		return fmt.Sprintf("a new cluster grants no locks for its first %v, in case an earlier cluster's leases are still running", in.cfg.Grace)
	case proc.IsClosed(in.joined):
		return ""
	case in.hosted != nil:
		return fmt.Sprintf("catching up as replica %d", in.hosted.id)
	case in.hostErr != nil:
		return peer.Printable("this instance is needed as a voter, but its replica has failed: " + in.hostErr.Error())
	}
	return fmt.Sprintf("waiting for the leader at %s, whose list must name this instance", peer.Printable(f.leader))
}

// foundingReasonLocked says what the founding of a cluster waits for, as far as this instance knows.
func (in *Instance) foundingReasonLocked() string {
	if problem := in.listProblemLocked(); problem != "" {
		return problem
	}
	for _, address := range in.list.addresses {
		switch r := in.reportFromLocked(address); {
		case r == nil || !r.running() || r.follows(in.following.cluster):
		case r.Groups != in.cfg.Engine.Groups:
			return fmt.Sprintf("the cluster at %s has %d groups, and Options.Groups is %d: it must be the same", address, r.Groups, in.cfg.Engine.Groups)
		case in.contacts[address].listsUs:
			return fmt.Sprintf("a cluster is running at %s, but may be of another deployment: its list differs, and it has the voters %s. A cached answer should expire soon. "+
				"Otherwise the list must name all instances, not a sample", address, peer.Printable(abbreviate(slices.Sorted(maps.Values(r.Cluster.voters())))))
		default:
			return fmt.Sprintf("a cluster is running at %s, whose list lacks this instance. A cached answer should expire soon. "+
				"Otherwise the list must name all instances, not a sample", address)
		}
	}
	if warning := in.tlsWarningLocked(); warning != "" && !in.following.ran { // it does not explain a lost quorum
		return warning
	}
	if in.cfg.Engine.Join {
		return in.joinReasonLocked()
	}
	founder := in.founderLocked()
	switch r := in.reportFromLocked(founder); {
	case in.list.changes > sampleChanges:
		return in.obstacleLocked()
	case r == nil:
		return "every listed address must answer or leave the list, but at least this one does not: " + in.describeSilenceLocked(founder)
	default:
		return peer.Printable(cmp.Or(r.Waiting, in.obstacleLocked(), "the instances are agreeing on it"))
	}
}

// joinReasonLocked says what an instance with Join waits for.
func (in *Instance) joinReasonLocked() string {
	if in.following.quiet(in.Uptime()) < in.silenceLimit() {
		return "the voters may be electing a leader"
	}
	silent := ""
	for _, address := range in.list.addresses {
		if r, c := in.reportFromLocked(address), in.contacts[address]; r != nil && r.Waiting != "" {
			return peer.Printable(r.Waiting)
		} else if r == nil && c != nil && c.err != nil && silent == "" {
			silent = ". No answer from " + in.describeSilenceLocked(address)
		}
	}
	return "Join is set, so this instance founds none. If there is no cluster yet, or most of its voters have ended, start one instance without Join" + silent
}
