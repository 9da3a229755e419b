package state

import (
	"cmp"
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// This file has every change of the phase and of the revision. docs/design/discovery.md has the diagram.

// A Phase says how far an instance is on its way into a cluster.
type Phase string

const (
	// Searching means that the instance follows no cluster.
	Searching Phase = "searching"
	// Resuming is like Searching, but the instance has the replica of a former process, and awaits proof that it may
	// reopen the replica.
	Resuming Phase = "resuming"
	// Proposing means that the instance is the founder of the cluster that it follows, and awaits the acceptances.
	Proposing Phase = "proposing"
	// Starting means that the instance follows a cluster that cannot grant locks yet, as far as the instance knows.
	Starting Phase = "starting"
	// Established means that the instance follows a cluster that has been able to grant locks. The cluster may
	// lack a quorum now.
	Established Phase = "established"
)

// BeginResuming goes from Searching to Resuming. r is from the record of the former process.
func (s *State) BeginResuming(r *record.Replica) {
	if s.phase == Searching {
		s.phase = Resuming
		s.resumption = &Resumption{Replica: r}
	}
}

// GiveUpResuming goes from Resuming to Searching.
func (s *State) GiveUpResuming() {
	if s.phase == Resuming {
		s.phase = Searching
		s.resumption = nil
	}
}

// Resume goes from Resuming to Established, in the recorded cluster. rules.DecideResumption guards it.
func (s *State) Resume(now Time) {
	if s.phase == Resuming {
		s.follow(now, s.resumption.Cluster, Established)
	}
}

// Propose goes to Proposing, in the new cluster c. rules.DecideFounding guards it.
func (s *State) Propose(now Time, c *report.Cluster) {
	s.notePredecessor()
	s.follow(now, c, Proposing)
}

// Accept goes to Starting, in the cluster c that another instance has proposed. rules.DecideAcceptance guards it.
func (s *State) Accept(now Time, c *report.Cluster) {
	s.notePredecessor()
	s.follow(now, c, Starting)
}

// notePredecessor remembers the cluster that a founding is about to replace.
func (s *State) notePredecessor() {
	if s.phase == Established {
		s.predecessor = s.Cluster().ID
	}
}

// CompleteFounding goes from Proposing to Starting, since all instances have accepted. rules.DecideProposal guards it.
// The caller goes on to StartReplica.
func (s *State) CompleteFounding() {
	if s.phase == Proposing {
		s.phase = Starting
		s.revision++
	}
}

// GiveUpFounding goes from Proposing to Starting, in a cluster that will never run. In any phase, it stops the hosted
// replica. So the next report shows that the first voter is gone. A change of address uses it for that stop.
func (s *State) GiveUpFounding() {
	if s.phase == Proposing {
		s.phase = Starting
	}
	s.StopReplica(ErrAbandoned)
	s.revision++
}

// Adopt goes to Starting, in a cluster that was founded without the instance. rules.DecideAdoption guards it. The caller
// then passes the same report to Learn, which goes on to Established if c is running.
func (s *State) Adopt(now Time, c *report.Cluster) {
	s.predecessor = ""
	s.follow(now, c, Starting)
	s.following.adopted = true
}

// Learn takes in a report from the instance's cluster, which may be its own. It goes from Starting to Established if the
// report shows that the cluster is running. It reports whether the phase, the members or the leader have changed.
func (s *State) Learn(now Time, r *report.Report) (hasChanged bool) {
	if !r.Follows(s.Cluster()) {
		return false
	}
	if r.Address != s.address {
		s.following.shared = true
	}
	hasNewMembers := r.Cluster.Version > s.Cluster().Version
	if hasNewMembers {
		s.SetMembers(now, r.Cluster)
	}
	s.Sightings.Learn(r, s.List, now.Uptime)

	formerLeader := s.Leader()
	if r.HasQuorum() {
		s.noteQuorum(now, r)
	} else if r.Address == formerLeader {
		s.following.leader = ""
	}

	hasBegunToRun := r.Running() && s.phase == Starting
	if hasBegunToRun {
		s.establish()
	}
	if r.Running() {
		s.Sightings.ForgetOldBefore(s.Cluster(), s.List)
	}
	return hasNewMembers || s.Leader() != formerLeader || hasBegunToRun
}

// establish goes to Established, since the cluster grants locks.
func (s *State) establish() {
	s.phase = Established
	s.replaced = cmp.Or(s.predecessor, s.replaced)
	s.predecessor = ""
	if !s.following.adopted {
		s.foundings++
		s.Sightings.ForgetBefore(s.Cluster())
	}
}

// Abandon goes to Searching. It stops the hosted replica, and gives up the replica of a former process. The instance
// keeps the members that it knows, and its promises.
func (s *State) Abandon(now Time) {
	s.phase = Searching
	s.following = following{since: now.Uptime}
	s.resumption = nil
	s.Observed.Summary = nil
	s.StopReplica(ErrAbandoned)
	s.generation++
	s.revision++
}

// follow is the only way into a cluster. So an instance always abandons one cluster before it follows the next.
func (s *State) follow(now Time, c *report.Cluster, next Phase) {
	s.Abandon(now)
	s.phase = next
	s.SetMembers(now, c)
}

// NoteReplaced makes the instance report that c must end. If the instance follows c, it goes to Searching.
func (s *State) NoteReplaced(now Time, c *report.Cluster) {
	s.replaced = c.ID
	if c.Is(s.Cluster()) {
		s.Abandon(now)
	}
}

// SetAddress gives the instance its first address, or moves it. A move stops the hosted replica. It takes a resuming
// instance, or the founder of a cluster that has not run, to Searching.
func (s *State) SetAddress(now Time, address string) {
	if s.address != "" {
		s.leaveAddress(now)
	}
	s.address = address
	s.addressSince = now.Uptime
	delete(s.Peers, address)
	s.revision++
}

// leaveAddress gives up all that is tied to the present address. The instance keeps what it knows of other members.
func (s *State) leaveAddress(now Time) {
	s.GiveUpResuming()
	s.GiveUpFounding()
	s.leftAddress = s.address
	s.listed = listedTimes{}
	s.absentAt = now.Uptime
	s.Listing = nil

	// A cluster that never ran has no member but its founder, so nobody needs to wait for a list that names a successor.
	isFounder := s.Cluster().Voters()[report.FounderID] == s.address
	if s.phase == Starting && isFounder {
		s.Sightings.ForgetFounder(s.Cluster())
		s.Abandon(now)
	}
}

// The methods below leave the phase as it is.

// RecordAnswer takes in a result of Discover that was requested at askedAt. It reports whether the list has changed.
func (s *State) RecordAnswer(now Time, addresses []string, err error, askedAt time.Duration) (hasChanged bool) {
	hasChanged = s.List.Record(addresses, err, askedAt, s.Times.Settle)
	if hasChanged {
		s.revision++
	}
	if !s.List.Has(s.address) {
		s.absentAt = now.Uptime
	}
	if err == nil {
		s.listed.update(now, s.List.Has(s.address), askedAt+cmp.Or(s.leaseAtStart, now.Lease-now.Uptime))
		s.updateListing(now)
		s.updateWaits(now, hasChanged)
	}
	s.leaseAtStart = now.Lease - now.Uptime // only now, since the machine may have been suspended during the lookup
	s.Recent.DropExpired(s.List)
	return hasChanged
}

// MakePromise makes a promise to the sender of r if the sender is resuming, and reports whether that promise is new.
// An unlisted sender needs a new promise once it is listed, since an earlier one may expire before the caches name it.
func (s *State) MakePromise(now Time, r *report.Report) (isNew bool) {
	p := s.PeerAt(r.Address)
	if r.Unlisted {
		p.PromisedTo = ""
		return false
	}
	if !r.Resuming || p.PromisedTo == r.Instance {
		return false
	}
	p.PromisedTo = r.Instance
	s.Recent.Add(r.Address, list.Promised, now.Uptime)
	s.revision++
	return true
}

// NotePause records that the process was paused for long enough to miss a founding.
func (s *State) NotePause(now Time) {
	s.Pause.ResumedAt = now.Uptime
	s.absentAt = now.Uptime
	s.List.MayBeBehind = true
}

// noteQuorum takes in the report of a replica that has a quorum. Such a cluster can add voters at any moment.
func (s *State) noteQuorum(now Time, r *report.Report) {
	leader := r.Replica.Voters[r.Replica.Leader]
	if !s.deniesQuorum(now, leader, r) {
		s.following.leader = leader
	}
	s.quorumAt = now.Uptime
	s.listedWithQuorum = s.List.Addresses
	s.leftAddress = ""
	s.inherited = nil
	clear(s.RecordedEnds)
	s.Observed.Record(s.Cluster(), r.Replica, now.Uptime)
	s.revision++
}

// SetMembers takes in a later version of the instance's cluster. It stops the hosted replica if that is no member.
func (s *State) SetMembers(now Time, c *report.Cluster) {
	formerVoters := min(len(s.Cluster().Voters()), limits.MaxVoters)
	s.following.hadVotersAt[formerVoters] = now.Uptime
	s.following.cluster = c
	if s.replica != nil && !c.HasMember(s.replica.ID) {
		s.StopReplica(errs.ErrRemoved)
	}
	s.noteMembers(now)
}

// noteMembers updates the known members, from the leader and from the log of the hosted replica. Either may be ahead.
func (s *State) noteMembers(now Time) {
	members := make(map[uint64]string)
	own := s.ReplicaState(now)
	if own != nil && own.Voters[own.ID] != "" { // until it votes, its log may be far behind
		maps.Copy(members, own.Voters)
	}
	for _, m := range s.Cluster().Members {
		members[m.ID] = cmp.Or(m.Address, members[m.ID])
	}
	s.Sightings.SetMembers(s.Cluster(), members, now.Uptime)
	s.revision++
}

// StartReplica records that the instance hosts a replica of its cluster.
func (s *State) StartReplica(id uint64) *Replica {
	s.replica = &Replica{ID: id, Cluster: s.Cluster(), State: report.ReplicaState{ID: id}}
	s.revision++
	return s.replica
}

// UpdateReplica takes in r's own view of its cluster, and reports whether that view has changed.
func (s *State) UpdateReplica(now Time, r *Replica, view report.RaftState) (hasChanged bool) {
	before := r.State.RaftState
	r.State.RaftState = view
	r.updatedAt = now.Uptime

	leaderHasChanged := before.Quorum != view.Quorum || before.Leader != view.Leader
	votersHaveChanged := !maps.Equal(before.Voters, view.Voters)
	hasChanged = before.Ready != view.Ready || leaderHasChanged || votersHaveChanged
	if hasChanged && s.Cluster() != nil {
		s.noteMembers(now)
	}
	return hasChanged
}

// StopReplica records that the hosted replica, if any, must stop. A replica keeps its first cause.
func (s *State) StopReplica(cause error) {
	if s.RunsReplica() {
		s.replica.stopCause = cause
	}
}

// EndReplica records that r has stopped. A founder may have started its next replica already.
func (s *State) EndReplica(r *Replica) {
	if s.replica == r {
		s.replica = nil
	}
	if s.IsLeader() {
		s.following.leader = ""
	}
	s.revision++
}
