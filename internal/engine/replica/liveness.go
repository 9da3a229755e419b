package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// While there is a leader, followers exchange no messages, so they cannot tell which of them are down. Once per
// election timeout, the leader therefore builds a liveness report that describes all voters, and sends it to each
// follower along with the next Raft messages. Only the leader of the first Raft group does so (r.shards[0], since
// dragonboat calls a group a shard).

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
			for _, id := range r.transport.snapshots.slowReceivers(r.electionTimeout) {
				r.sendAsync(id, kindSnapshotNotice, nil)
			}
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
		all, view, delayReports := make(map[uint64]voterContact), r.liveness(), r.delays.all()
		for id := range s.Members() {
			c := view.contact(id)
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

// A livenessView combines the leader's liveness report with this replica's own connections, at one moment.
type livenessView struct {
	r           *Replica
	leader      uint64
	isFollower  bool            // of a leader that it is in contact with
	report      *livenessReport // may be nil
	isCurrent   bool            // the report is from that leader
	isOld       bool
	unreachable map[uint64]error
	left        map[uint64]bool
}

func (r *Replica) liveness() *livenessView {
	leader, term := r.shards[0].Leader()
	v := &livenessView{r: r, leader: leader, isFollower: leader != 0 && leader != r.id && r.inContactWith(leader),
		unreachable: r.peers.Unreachable(), left: r.LeftGracefully(), report: r.receivedLiveness.Load()}
	v.isCurrent = v.report != nil && v.report.leader == leadership{leader, term}
	// After an outage of this replica, heartbeats arrive before the next report. The old report would wrongly show the
	// other voters as silent.
	v.isOld = v.isCurrent && time.Since(v.report.receivedAt) >= 3*r.electionTimeout
	if v.isFollower && v.report != nil && (!v.isCurrent || v.isOld) {
		v.report, v.isCurrent = v.report.onlySilentVoters(r.electionTimeout), false
	}
	return v
}

// contact returns the last contact with a replica.
func (v *livenessView) contact(id uint64) (c raft.Contact) {
	r, err := v.r, unreachableReason(v.unreachable[id])
	// A peer announces its shutdown over a new connection, whose handshake clears any rejection recorded for it. A
	// rejection that is still recorded is thus newer than the shutdown, and takes precedence.
	if v.left[id] && !peer.IsRejected(v.unreachable[id]) {
		err = errLeftGracefully
	}
	switch {
	case id == r.id && !(v.isFollower && r.leaderReportsNoContact(v.leader)):
	case v.isFollower && id != v.leader && v.trustsReport(id, err):
		c = v.report.contact(id)
	default:
		c = v.ownContact(id, err)
	}
	switch c.SnapshotStatus = v.snapshotStatus(id); {
	case v.isFollower && id == r.id:
		c.RoundTrip = v.roundTripIfAtLeast(v.leader, r.electionTimeout)
	case v.isFollower || id == r.id:
	case v.leader == r.id:
		c.RoundTrip = v.roundTripIfAtLeast(id, r.electionTimeout)
	default: // an election takes two round trips
		c.RoundTrip = v.roundTripIfAtLeast(id, r.electionTimeout/2)
	}
	return c
}

// trustsReport reports whether the leader knows better of a voter than this follower, whose dial has ended with err.
func (v *livenessView) trustsReport(id uint64, err error) bool {
	if v.isCurrent { // a replica that is catching up may still list a voter that the leader has removed, and omits
		return v.report.includes(id) || err == nil && v.report.includes(v.r.id)
	}
	return err == nil || v.isOld && errors.Is(err, errNoAnswer)
}

// ownContact returns what this replica's connections show of another, unless the last report has a later contact.
func (v *livenessView) ownContact(id uint64, err error) raft.Contact {
	r, ago := v.r, v.r.peers.SinceContact(id)
	if reported := v.report.contact(id).Ago; reported >= 0 && (ago < 0 || reported < ago) {
		ago = reported
	}
	if v.leader == r.id && ago >= 0 {
		ago = max(ago, r.transport.followerProgress.sinceLastResponse(id))
	}
	if failing, dialErr := r.peers.Undialable(id); dialErr != nil && ago >= 0 && failing > max(ago, r.electionTimeout) { // it reaches us, but we cannot dial it
		ago, err = failing, cmp.Or(err, unreachableReason(dialErr))
	}
	if err == nil && ago >= 3*peer.BaseTimeout(r.electionTimeout) && r.peers.OutboundOnly(id) {
		err = errOutboundOnly
	}
	return raft.Contact{Ago: ago, Err: err}
}

func (v *livenessView) snapshotStatus(id uint64) string {
	r := v.r
	status := r.transport.snapshots.describeSlowTransfers(id, r.electionTimeout)
	if status == "" && v.isFollower && v.isCurrent {
		status = v.report.contact(id).SnapshotStatus
	}
	if status == "" && id == r.id && r.transport.snapshotNotices.keepArriving(r.electionTimeout) { // from another group's leader
		return "receiving a snapshot"
	}
	return status
}

// stillUnreachable returns the failed connections. Followers dial each other in an election and rarely afterwards, so no
// successful dial clears their failures. The report shows that such a replica has recovered.
func (v *livenessView) stillUnreachable() map[uint64]error {
	all := maps.Clone(v.unreachable)
	maps.DeleteFunc(all, func(id uint64, err error) bool {
		c := v.contact(id)
		return c.Err == nil && c.Ago >= 0 && v.r.peers.Outdated(err, time.Now().Add(-c.Ago))
	})
	return all
}

// roundTripIfAtLeast returns the round-trip time to a replica if it is at least limit, and otherwise 0. The limit is
// raised by the scheduling delays at both ends, which slow a keepalive about as much as a read but are not the
// network's fault.
func (v *livenessView) roundTripIfAtLeast(id uint64, limit time.Duration) time.Duration {
	took := v.r.peers.SustainedHighRoundTrip(id) // 0 if below half an election timeout
	if took == 0 || took < limit+v.r.schedulingSlack(raft.GoroutineWakeupsPerRead)+raft.GoroutineWakeupsPerRead*v.r.delays.scheduling(id) {
		return 0
	}
	return took
}

// onlySilentVoters returns a copy of the report with only the voters that were already silent. It is used when a report
// is outdated or comes from a former leader. A silent voter still counts as silent until the next report. The entry of
// a healthy voter is dropped: it would age and look silent, although the voter has probably kept responding. Even the
// silent entries expire after ten election timeouts, since no new report may ever come.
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
	if l == nil || !l.includes(id) {
		return raft.Contact{Ago: -1}
	}
	reported := l.voters[id]
	c := raft.Contact{Ago: reported.Ago, SnapshotStatus: printable.Escape(reported.CatchingUp), RoundTrip: reported.RoundTrip}
	if c.Ago >= 0 {
		c.Ago += time.Since(l.receivedAt)
	}
	if reported.Err != "" {
		c.Err = peer.ReportedError(reported.Err)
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
	case peer.MismatchOf(err) != 0:
		return peer.MismatchOf(err)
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
