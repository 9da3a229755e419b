package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// While there is a leader, followers exchange no messages, so they cannot tell which of them are down. Once per
// election timeout, the leader therefore builds a liveness report that describes all voters, and sends it to each
// follower along with the next Raft messages. Only the leader of the first Raft group does so (r.shards[0], since
// dragonboat calls a group a shard). Older releases neither send nor handle the report.

// A livenessReport is a received report on the voters from the leader of the first group.
type livenessReport struct {
	leader     leadership // the leader and term when the report arrived
	receivedAt time.Time
	voters     map[uint64]voterContact // the leader's last contact with each voter
	// noContactSince is when the reports started to show that the leader receives nothing from this replica. A single
	// report may be stale, because it may have been queued while this process was suspended, so leaderReportsNoContact
	// requires two reports from different times.
	noContactSince time.Time
}

// A voterContact is the wire form of a raft.Contact in a liveness report.
type voterContact struct {
	Ago time.Duration `json:"ago"` // time since the last contact; negative if there was none
	Err string        `json:"err,omitempty"`

	CatchingUp string        `json:"catching_up,omitempty"` // raft.Contact.SnapshotStatus: text that describes a snapshot transfer to the voter
	RoundTrip  time.Duration `json:"round_trip,omitempty"`

	Delays *raft.DelayReport `json:"delays,omitempty"` // the voter's CPU and disk latencies; nil if it has reported none
}

// maxLivenessReportSize bounds an encoded report, in bytes. There are few voters, and the record of each is short.
const maxLivenessReportSize = 64 << 10

// livenessReportLoop periodically rebuilds the liveness report while this replica is the leader. messageConn sends it.
// On any replica, the loop's timer also tells the receivers of slow snapshot transfers that their snapshot is still on
// its way.
func (r *Replica) livenessReportLoop() {
	timer := time.NewTimer(r.electionTimeout)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			timer.Reset(r.schedule.Until(r.electionTimeout))
			r.sendSnapshotNotices()
		case <-r.delays.changed:
		case <-r.closing:
			return
		}
		s := r.shards[0]
		if leader, _ := s.Leader(); leader != r.id {
			r.transport.outgoingLiveness.Store(nil)
			r.transport.followerProgress.stopTrackingResponseTimes()
			continue
		}
		r.transport.followerProgress.startTrackingResponseTimes(sortedIDs(s.Members()))
		all, delayReports := make(map[uint64]voterContact), r.Delays()
		for id, c := range r.LastContacts(sortedIDs(s.Members())) {
			entry := voterContact{Ago: c.Ago, CatchingUp: c.SnapshotStatus, RoundTrip: c.RoundTrip}
			if c.Err != nil {
				entry.Err = c.Err.Error()
			}
			if report, ok := delayReports[id]; ok {
				entry.Delays = &report
			}
			all[id] = entry
		}
		if text, err := json.Marshal(all); err == nil {
			r.transport.outgoingLiveness.Store(&text)
		}
	}
}

// handleLivenessReport decodes a liveness report, and stores it if the sender is the leader.
func (r *Replica) handleLivenessReport(from uint64, text []byte) error {
	leader, term := r.shards[0].Leader()
	report := &livenessReport{leader: leadership{leader, term}, receivedAt: time.Now()}
	if len(text) > maxLivenessReportSize || json.Unmarshal(text, &report.voters) != nil {
		return errInvalidMessage
	}
	if report.voters[r.id].Ago >= r.electionTimeout {
		report.noContactSince = report.receivedAt
		if before := r.receivedLiveness.Load(); before != nil && before.leader == report.leader && !before.noContactSince.IsZero() {
			report.noContactSince = before.noContactSince
		}
	}
	if leader == from {
		r.receivedLiveness.Store(report)
	}
	// Take the other voters' delays only from the leader. On a CPU-starved replica, Leader may return 0 merely because
	// heartbeats are waiting to be read. presumedLeader then falls back to the last known leader.
	for id, c := range report.voters {
		if c.Delays != nil && id != r.id && from == r.shards[0].presumedLeader() {
			r.delays.record(id, *c.Delays)
		}
	}
	return nil
}

// LastContacts implements raft.Host. It returns the last contact with each replica. A follower uses the leader's
// liveness report. Without a leader, the replica combines its own observations with the last report.
func (r *Replica) LastContacts(replicas []uint64) map[uint64]raft.Contact {
	leader, term := r.shards[0].Leader()
	isFollower := leader != 0 && leader != r.id && r.inContactWith(leader)
	unreachable, left := r.peers.Unreachable(), r.LeftGracefully()
	report := r.receivedLiveness.Load()
	fromCurrentLeader := report != nil && report.leader == leadership{leader, term}
	// After an outage of this replica, heartbeats arrive before the next report. The old report would wrongly show the
	// other voters as silent.
	tooOld := fromCurrentLeader && time.Since(report.receivedAt) >= 3*r.electionTimeout
	if isFollower && report != nil && (!fromCurrentLeader || tooOld) {
		report, fromCurrentLeader = report.onlySilentVoters(r.electionTimeout), false
	}
	all := make(map[uint64]raft.Contact, len(replicas))
	for _, id := range replicas {
		reported := report.contact(id)
		own := raft.Contact{Ago: r.peers.SinceContact(id), Err: unreachableReason(unreachable[id])}
		// A peer announces its shutdown over a new connection, whose handshake clears any rejection recorded for it. A
		// rejection that is still recorded is thus newer than the shutdown, and takes precedence.
		if left[id] && !peer.IsRejected(unreachable[id]) {
			own.Err = errLeftGracefully
		}
		// A replica that is catching up may still list a voter that the leader has removed, and that the report omits.
		// The omission counts as a removal in two cases: this replica cannot reach the voter, or the report omits this
		// replica too.
		removed := fromCurrentLeader && !report.includes(id) && (own.Err != nil || !report.includes(r.id))
		switch {
		case id == r.id && !(isFollower && r.leaderReportsNoContact(leader)):
			all[id] = raft.Contact{}
		case isFollower && id != leader && !removed && (fromCurrentLeader || own.Err == nil || tooOld && errors.Is(own.Err, errNoAnswer)):
			all[id] = reported
		default:
			if reported.Ago >= 0 && (own.Ago < 0 || reported.Ago < own.Ago) {
				own.Ago = reported.Ago
			}
			if leader == r.id && own.Ago >= 0 {
				own.Ago = max(own.Ago, r.transport.followerProgress.sinceLastResponse(id))
			}
			if failing, err := r.peers.Undialable(id); err != nil && own.Ago >= 0 && failing > max(own.Ago, r.electionTimeout) { // it reaches us, but we cannot dial it
				own.Ago, own.Err = failing, cmp.Or(own.Err, unreachableReason(err))
			}
			// BaseTimeout is the unit of network timeouts: the election timeout, but at least a second.
			if own.Err == nil && own.Ago >= 3*peer.BaseTimeout(r.electionTimeout) && r.peers.OutboundOnly(id) {
				own.Err = errOutboundOnly
			}
			all[id] = own
		}
		c := all[id]
		if c.SnapshotStatus = r.transport.snapshots.describeSlowTransfers(id, r.electionTimeout); c.SnapshotStatus == "" && isFollower && fromCurrentLeader {
			c.SnapshotStatus = reported.SnapshotStatus
		}
		if c.SnapshotStatus == "" && id == r.id && r.AwaitsSnapshot() { // a transfer that the report does not show, from another group's leader
			c.SnapshotStatus = "receiving a snapshot"
		}
		switch {
		case isFollower && id == r.id:
			c.RoundTrip = r.roundTripIfAtLeast(leader, r.electionTimeout)
		case leader == r.id && id != r.id:
			c.RoundTrip = r.roundTripIfAtLeast(id, r.electionTimeout)
		case !isFollower && id != r.id: // an election takes two round trips
			c.RoundTrip = r.roundTripIfAtLeast(id, r.electionTimeout/2)
		}
		all[id] = c
	}
	return all
}

// Unreachable implements raft.Host. Followers dial each other in an election and rarely afterwards, so no successful dial
// clears their failures. The leader's liveness report shows that such a replica has recovered.
func (r *Replica) Unreachable() map[uint64]error {
	all := r.peers.Unreachable()
	if len(all) == 0 {
		return all
	}
	for id, c := range r.LastContacts(slices.Collect(maps.Keys(all))) {
		if c.Err == nil && c.Ago >= 0 && r.peers.Outdated(all[id], time.Now().Add(-c.Ago)) {
			delete(all, id)
		}
	}
	return all
}

// roundTripIfAtLeast returns the round-trip time to a replica if it is at least limit, and otherwise 0. The limit is
// raised by the scheduling delays at both ends, which slow the keepalives but are not the network's fault. A keepalive
// may wait for a CPU several times at each end. The count for a linearizable read, raft.GoroutineWakeupsPerRead, serves
// as the estimate of how many times.
func (r *Replica) roundTripIfAtLeast(id uint64, limit time.Duration) time.Duration {
	took := r.peers.SustainedHighRoundTrip(id) // 0 if below half an election timeout
	if took == 0 || took < limit+r.schedulingSlack(raft.GoroutineWakeupsPerRead)+raft.GoroutineWakeupsPerRead*r.Delays()[id].Scheduling {
		return 0
	}
	return took
}

// onlySilentVoters returns a copy of the report with only the voters that were already silent. It is used when a report
// is outdated or comes from a former leader. A silent voter still counts as silent until the next report. The entry of
// a healthy voter is dropped: it would age and look silent, although the voter has probably kept responding. Even the
// silent entries expire after ten election timeouts, because a leader of an older release never sends a new report.
func (l *livenessReport) onlySilentVoters(electionTimeout time.Duration) *livenessReport {
	silent := &livenessReport{receivedAt: l.receivedAt, voters: make(map[uint64]voterContact)}
	for id, c := range l.voters {
		if c.Ago >= electionTimeout && time.Since(l.receivedAt) < 10*electionTimeout {
			silent.voters[id] = c
		}
	}
	return silent
}

func (l *livenessReport) includes(id uint64) bool {
	_, ok := l.voters[id]
	return ok
}

// contact returns the reported contact with a replica, with the age of the report added to Ago. l may be nil. Ago is
// negative if no contact is known.
func (l *livenessReport) contact(id uint64) raft.Contact {
	if l == nil {
		return raft.Contact{Ago: -1}
	}
	reported, ok := l.voters[id]
	if !ok {
		return raft.Contact{Ago: -1}
	}
	c := raft.Contact{Ago: reported.Ago, SnapshotStatus: peer.Printable(reported.CatchingUp), RoundTrip: reported.RoundTrip}
	if c.Ago >= 0 {
		c.Ago += time.Since(l.receivedAt)
	}
	if reported.Err != "" {
		c.Err = errors.New(peer.Printable(reported.Err))
	}
	return c
}

// leaderReportsNoContact reports whether the given replica is the leader and has received nothing from this one for an
// election timeout, although its reports arrive here. The connection then works in only one direction, and this
// replica's proposals are lost.
func (r *Replica) leaderReportsNoContact(replica uint64) bool {
	leader, term := r.shards[0].Leader()
	report := r.receivedLiveness.Load()
	return leader == replica && report != nil && report.leader == leadership{leader, term} && !report.noContactSince.IsZero() && report.receivedAt.Sub(report.noContactSince) >= r.electionTimeout/2
}

// inContactWith reports whether a message from a replica arrived within the last election timeout. It adds slack,
// because messages wait to be read in a CPU-starved process.
func (r *Replica) inContactWith(replica uint64) bool {
	ago := r.peers.SinceContact(replica)
	return replica == r.id || ago >= 0 && ago < r.electionTimeout+r.schedulingSlack(2 /* wakeups */)
}

var (
	errLeftGracefully = errors.New("it was shut down")
	errNoAnswer       = errors.New("no answer")
	errHungUp         = errors.New("it closed the connection")
	errOutboundOnly   = errors.New("it can be dialled, but its own connections do not arrive")
)

// unreachableReason reduces a connection error to its cause. It omits the replica and the address, which callers
// display separately.
func unreachableReason(err error) error {
	var (
		errno     syscall.Errno
		dnsErr    *net.DNSError
		rejection *peer.Rejection
		timeout   net.Error
		dial      *peer.DialError
	)
	switch {
	case err == nil:
		return nil
	case errors.As(err, &rejection):
		return rejection
	case errors.As(err, &errno):
		return errno
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return errNoAnswer
	case errors.As(err, &dnsErr):
		return errors.New(dnsErr.Err) // such as "no such host"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errHungUp
	case errors.As(err, &dial):
		return errors.New(strings.TrimPrefix(dial.Err.Error(), "peer: "))
	}
	return err
}
