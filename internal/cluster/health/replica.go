package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Replica is what only a replica observes.
type Replica struct {
	ID              uint64
	Address, Dir    string
	Uptime          time.Duration
	ElectionTimeout time.Duration
	NameOf          func(replica uint64) string // names the instance that hosts it; may be nil, or return ""

	raft.Observation
	ObservedAt time.Time // of that snapshot
	raft.Lag             // with only the recent reports of others

	ReadStall  time.Duration    // how long its reads have been failing for lack of CPU
	Rejecting  bool             // it rejects its remote callers for lack of a quorum
	Unanswered bool             // a call has just found no quorum
	GraceLeft  time.Duration    // of a cluster that has a leader
	Wait       *raft.Wait       // why it is no voter yet, with Options.Peers
	Lost       *raft.LostQuorum // what a search of those addresses has found
}

func (p *Replica) assess(o *Observation) Report {
	r := p.assessQuorum(o)
	// Without a leader for two thirds of the timeout, a replica rejects its callers. A stalled disk has the same effect.
	stallLimit := o.UnreachableTimeout * 2 / 3
	if r.Level == locktype.HealthNoMajority {
		stallLimit = p.ElectionTimeout
	}
	switch knowsVoters := r.Voters > 0; {
	case o.Err != nil: // it no longer dials, so it sees no errors
		r.markUnreachable(nil, func(v locktype.ReplicaHealth) bool { return v.ID == p.ID || v.LastContact.IsZero() })
	case p.PendingWrite >= stallLimit:
		r.set(locktype.HealthNoMajority, DiskStalled, DescribeStall(p.Dir, p.PendingWrite))
		r.Since = o.Now.Add(-p.PendingWrite)
		r.markUnreachable(stallError(raft.Delays{Stall: p.PendingWrite}), func(v locktype.ReplicaHealth) bool { return v.ID == p.ID })
	case p.GraceLeft > 0:
		r.set(locktype.HealthStarting, GracePeriod, describeGrace("another", p.GraceLeft.Truncate(time.Second)+time.Second))
	case !knowsVoters && p.Wait == nil:
		r.set(locktype.HealthStarting, NotAdded, p.describeNotAdded())
	case !knowsVoters && p.Lost != nil:
		r.set(locktype.HealthNoMajority, DisksLost, Message{"too few voters respond", recoveryAdvice(p.Lost), p.Wait.Reason}.String())
	case !knowsVoters && p.Wait.Lost != nil:
		r.set(locktype.HealthNoMajority, DisksLost, Advise(p.Wait.Reason, recoveryAdvice(p.Wait.Lost)))
	case !knowsVoters:
		r.set(locktype.HealthStarting, Joining, p.Wait.Reason)
	case r.Level == locktype.HealthNoMajority:
		if o.Deployment != raft.WithDiscover && slices.ContainsFunc(r.Replicas, hasLostDisk) {
			m := Parse(r.Summary)
			m.Step = recoveryAdvice(&raft.LostQuorum{Dir: p.Dir})
			r.set(r.Level, DisksLost, m.String())
		}
	case p.Wait != nil:
		r.set(locktype.HealthStarting, Joining, p.Wait.Reason+"; "+r.Summary)
	}
	return r
}

// assessQuorum returns the health that follows from the voters alone.
func (p *Replica) assessQuorum(o *Observation) Report {
	voters := Voters(o)
	lost := slices.DeleteFunc(slices.Clone(voters), func(v locktype.ReplicaHealth) bool { return v.Reachable })
	slices.SortStableFunc(lost, func(a, b locktype.ReplicaHealth) int { return a.LastContact.Compare(b.LastContact) })
	tolerated := max(len(voters)-1, 0) / 2
	r := Report{Health: locktype.Health{Replicas: voters, Voters: len(voters), Reachable: len(voters) - len(lost), Spare: max(tolerated-len(lost), 0)}}
	silence := max(o.Silence, p.Contacts[p.ID].RoundTrip) // a response slower than the timeout counts as none
	leaderless := p.Unanswered || silence >= o.UnreachableTimeout || p.Rejecting && !p.AwaitsSnapshot
	suffix := describeSpare(r.Spare)
	switch {
	case !leaderless && (!o.Ready || p.Rejecting), r.Voters == 0:
		r.Level, r.Cause, suffix = locktype.HealthStarting, Joining, ""
	case len(lost) > tolerated && !leaderless && 2*countResponding(voters) > r.Voters: // locks are slow, but work
		r.Level, r.Cause, r.Since, suffix = locktype.HealthCritical, VotersMissing, lost[tolerated].LastContact, ""
	case len(lost) > tolerated:
		r.Level, r.Cause, r.Since, suffix = locktype.HealthNoMajority, QuorumLost, lost[tolerated].LastContact, ""
	case leaderless:
		r.Level, r.Cause, r.Since, suffix = locktype.HealthNoMajority, NoLeader, o.Now.Add(-silence), ", but no leader responds"
	case len(lost) == 0:
		r.Level = locktype.HealthOK
	case r.Spare > 0:
		r.Level, r.Cause, r.Since = locktype.HealthDegraded, VotersMissing, lost[0].LastContact
	default:
		r.Level, r.Cause, r.Since = locktype.HealthCritical, VotersMissing, lost[tolerated-1].LastContact
	}
	count := fmt.Sprintf("%d of %d voters reachable%s", r.Reachable, r.Voters, suffix)
	r.Summary = p.describeVoters(lost, count, o.Now).String()
	return r
}

// describeVoters names the lost voters first, and then gives the count of the reachable voters.
func (p *Replica) describeVoters(lost []locktype.ReplicaHealth, count string, now time.Time) Message {
	var silent, problems, details []string
	for _, v := range lost {
		if p.isKnownToRun(v) {
			problems = append(problems, p.describeLost(v, now))
			continue
		}
		silent = append(silent, p.nameOf(v))
		details = append(details, p.describeLost(v, now))
	}
	if len(silent) > 0 {
		slices.Sort(silent)
		problems = slices.Insert(problems, 0, DescribeSilence(silent))
	}
	problems = append(problems, count)
	return Message{Problem: strings.Join(problems, "; "), Details: strings.Join(details, "; ")}
}

// isKnownToRun reports whether the error of a lost voter shows that its process runs, and so is the problem itself.
func (p *Replica) isKnownToRun(v locktype.ReplicaHealth) bool {
	isDialError := errors.Is(v.Err, p.Contacts[v.ID].Err) // Voters replaces that error for a voter that is slow or stalled
	return !isDialError || peer.IsRejected(v.Err)
}

func describeSpare(spare int) string {
	switch spare {
	case 0:
		return ", one more failure loses quorum"
	case 1:
		return ", the cluster tolerates one more failure"
	}
	return fmt.Sprintf(", the cluster tolerates %d more failures", spare)
}

func (p *Replica) nameOf(v locktype.ReplicaHealth) string {
	name := fmt.Sprintf("replica %d at %s", v.ID, printable.Escape(v.Address))
	if p.NameOf != nil {
		return cmp.Or(p.NameOf(v.ID), name)
	}
	return name
}

func (p *Replica) describeLost(v locktype.ReplicaHealth, now time.Time) string {
	text := p.nameOf(v)
	switch ago := now.Sub(v.LastContact).Round(time.Second); {
	case v.LastContact.IsZero() && v.Err == nil:
		text += " not seen yet"
	case !v.LastContact.IsZero() && ago > 0:
		text += fmt.Sprintf(" unreachable for %v", ago)
	}
	if v.Err != nil {
		text += ": " + printable.Escape(v.Err.Error())
	}
	return text
}

// DescribeStall describes a write to dir that hangs. Release 6691710f matches the words before the colon, so they must
// stay at the start of the summary.
func DescribeStall(dir string, pending time.Duration) string {
	return fmt.Sprintf("the disk of this replica is stalled: a write to %s has not completed for %v", dir, roundStall(pending))
}

func describeGrace(which string, d time.Duration) string {
	return fmt.Sprintf("a new cluster grants no locks for %s %v, in case an earlier cluster's leases are still running", which, d)
}
