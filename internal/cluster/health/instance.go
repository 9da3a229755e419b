package health

import (
	"cmp"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/locktype"
)

// foundingFactor is how long a founding and the first link to its cluster may take, in units of UnreachableTimeout.
const foundingFactor = 3

// devAdvice is for a developer who waits out the grace period at each restart of a single process.
const devAdvice = "For local development only, quorumlock.Open(quorumlock.Dev()) starts without this wait"

// An Instance is what only an instance observes. Package discovery defines the terms.
type Instance struct {
	Grace   time.Duration
	ListAge time.Duration // how long a cache may delay a change of the list
	Alone   bool          // its list names no other instance

	Leader      string        // its name; "" unless the instance is in contact with one
	Proposed    bool          // its cluster was proposed a moment ago
	Ran         bool          // its cluster has granted locks
	FollowedFor time.Duration // the time since it began to follow that cluster
	Silence     time.Duration // the time since a replica last reported a quorum, or since the start
	Slack       time.Duration // how much of that a lack of CPU explains

	Joined  bool
	Hosting bool
	HostErr error // why its last replica has failed

	Withheld Obstacle // why it serves no locks although its cluster may run
	Founding Obstacle // what a founding waits for, if there is no leader

	Own      *Report          // of the voter that it hosts
	Reported *locktype.Health // by the last leader

	Shortfall *Shortfall // as the last leader has reported it, or nil
}

// An Obstacle is a cause with its description. The zero value is none.
type Obstacle struct {
	Cause Cause
	Text  string
}

// withDefaultDetails adds details to a description that has none.
func (o Obstacle) withDefaultDetails(details string) Obstacle {
	m := Parse(o.Text)
	m.Details = cmp.Or(m.Details, details)
	return Obstacle{o.Cause, m.String()}
}

// DescribeHostFailure says why the last replica of this instance has failed.
func DescribeHostFailure(err error) string {
	return Advise("this instance's last replica has failed: "+printable.Escape(err.Error()), DirAdvice)
}

// Wait returns what the instance waits for before it can take locks.
func (in *Instance) Wait() Obstacle {
	switch {
	case in.Withheld.Cause != None:
		return in.Withheld
	case in.Leader == "" && in.Ran:
		return in.Founding.withDefaultDetails("no leader responds, and no new cluster can be bootstrapped yet")
	case in.Leader == "" && in.Proposed:
		return Obstacle{GracePeriod, "a new cluster is starting"}
	case in.Leader == "":
		return in.Founding.withDefaultDetails("this instance is looking for a cluster, and none can be bootstrapped yet")
	case !in.Ran && in.Alone:
		return Obstacle{GracePeriod, describeGrace("its first", in.Grace) + ". " + devAdvice}
	case !in.Ran:
		return Obstacle{GracePeriod, describeGrace("its first", in.Grace)}
	case in.Joined:
		return Obstacle{}
	case in.Hosting:
		return Obstacle{Joining, "catching up with " + in.Leader}
	case in.HostErr != nil:
		return Obstacle{CannotHost, DescribeHostFailure(in.HostErr)}.withDefaultDetails("this instance is needed as a voter")
	}
	return Obstacle{Joining, fmt.Sprintf("waiting for the leader at %s, whose discovery list must include this instance", in.Leader)}
}

func (in *Instance) assess(o *Observation) Report {
	client, wait := assessClient(o), in.Wait()
	r, isNew := in.assessCluster(client), !o.Ready || !in.Joined
	patience := foundingFactor * o.UnreachableTimeout
	if wait.Cause == BadList { // in an ordinary update, a new instance waits for the caches beside a healthy cluster
		patience += in.ListAge
	}
	awaitsFirstLink := wait.Cause == None && !client.CanLock() && o.Silence >= in.FollowedFor && in.FollowedFor < in.Grace+patience
	switch silence := in.Silence - in.Slack; {
	case wait.Cause == GracePeriod, isNew && silence < patience, awaitsFirstLink:
		wait = cmp.Or(wait, Obstacle{Joining, "connecting to a voter"})
		r.set(locktype.HealthStarting, wait.Cause, wait.Text)
	case !client.CanLock(), silence >= o.UnreachableTimeout, !in.Ran, in.Withheld.Cause != None:
		if r.Cause != DiskStalled { // that explains the rest
			wait = cmp.Or(wait, Obstacle{NoLeader, cmp.Or(o.Outage, NoReplicaText)})
			r.set(locktype.HealthNoMajority, wait.Cause, wait.Text)
		}
		r.Spare, r.Since = 0, o.Now.Add(-in.Silence)
	}
	r.addShortfall(in.Shortfall)
	return r
}

// assessCluster returns the last known health of the instance's cluster.
func (in *Instance) assessCluster(client Report) Report {
	switch h := in.Reported; {
	case in.Own != nil:
		return *in.Own
	case h == nil:
		return client
	case h.Level == locktype.HealthOK:
		return Report{Health: *h}
	case h.Level == locktype.HealthDegraded, h.Level == locktype.HealthCritical:
		return Report{Health: *h, Cause: VotersMissing}
	case h.Level == locktype.HealthStarting:
		return Report{Health: *h, Cause: Joining}
	}
	r := Report{Health: *in.Reported}
	r.set(locktype.HealthNoMajority, NoLeader, cmp.Or(in.Leader, "the leader")+" reports: "+r.Summary)
	return r
}
