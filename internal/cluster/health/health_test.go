package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

const (
	ok         = locktype.HealthOK
	starting   = locktype.HealthStarting
	degraded   = locktype.HealthDegraded
	critical   = locktype.HealthCritical
	noMajority = locktype.HealthNoMajority
	failed     = locktype.HealthFailed

	s = time.Second
)

var (
	now     = time.Unix(1_000_000, 0)
	errGone = errors.New("gone")
)

type change = func(*Observation)

func client(changes ...change) Observation {
	o := Observation{Deployment: raft.AsClient, Now: now, UnreachableTimeout: 3 * s, Ready: true, Link: 2}
	for _, apply := range changes {
		apply(&o)
	}
	return o
}

// replica is replica 1 of so many voters. The last was lost 10 s ago, the one before it 9 s ago, and so on.
func replica(voters, lost int, changes ...change) Observation {
	p := &Replica{ID: 1, Address: "a:1", Dir: "/data", Uptime: time.Hour, ElectionTimeout: s, ObservedAt: now}
	p.Voters, p.Contacts = make(map[uint64]string), make(map[uint64]raft.Contact)
	for i := range voters {
		id := uint64(voters - i)
		if p.Voters[id] = fmt.Sprint("a:", id); i < lost {
			p.Contacts[id] = raft.Contact{Ago: time.Duration(10-i) * s, Err: errGone}
		}
	}
	return client(slices.Insert(changes, 0, func(o *Observation) { o.Deployment, o.Replica = raft.WithPeers, p })...)
}

// instance has its place in a healthy cluster.
func instance(changes ...change) Observation {
	in := &Instance{Grace: 15 * s, ListAge: 30 * s, Leader: "web-1", Ran: true, Joined: true, FollowedFor: time.Hour, Reported: new(Assess(replica(3, 0)).Health)}
	return client(slices.Insert(changes, 0, func(o *Observation) { o.Deployment, o.Instance = raft.WithDiscover, in })...)
}

func notReady(o *Observation)  { o.Ready = false }
func silent(o *Observation)    { o.Silence = 4 * s }
func rejecting(o *Observation) { o.Replica.Rejecting = true }
func starved(o *Observation)   { o.Replica.ReadStall = 2 * s }
func waiting(o *Observation)   { o.Replica.Wait = &raft.Wait{Reason: "it waits"} }
func notJoined(o *Observation) { o.Instance.Joined = false }
func inGrace(o *Observation)   { o.Instance.Ran = false }
func restarted(o *Observation) {
	o.Ready, o.Instance.Joined, o.Instance.Ran, o.Instance.Reported = false, false, false, nil
}

func as(d raft.Deployment) change { return func(o *Observation) { o.Deployment = d } }
func stopped(err error) change {
	return func(o *Observation) { o.Err = fmt.Errorf("stopped: %w", err) }
}
func stalled(d time.Duration) change { return func(o *Observation) { o.Replica.PendingWrite = d } }
func hosts(r Observation) change     { return func(o *Observation) { o.Instance.Own = new(Assess(r)) } }
func ledBy(r Observation) change {
	return func(o *Observation) { o.Instance.Reported = new(Assess(r).Health) }
}

func contact(c raft.Contact, ids ...uint64) change {
	return func(o *Observation) {
		for _, id := range ids {
			o.Replica.Contacts[id] = c
		}
	}
}

func leaderless(d time.Duration, cause Cause) change {
	return func(o *Observation) {
		o.Silence, o.Instance.Silence, o.Instance.Leader, o.Instance.Founding = d, d, "", Obstacle{cause, "an obstacle"}
	}
}

var wiped = contact(raft.Contact{Ago: 9 * s, Err: &peer.Rejection{Code: peer.CodeEmptyDirectory}}, 2)

var assessments = map[string]struct {
	o     Observation
	level locktype.HealthLevel
	cause Cause
	since time.Duration // ago
	says  string
}{
	"5 of 5":    {replica(5, 0), ok, None, 0, "5 of 5 voters reachable, the cluster tolerates 2 more failures"},
	"4 of 5":    {replica(5, 1), degraded, VotersMissing, 10 * s, "4 of 5 voters reachable, the cluster tolerates one more failure. Details: replica 5 at a:5 unreachable for 10s: gone"},
	"3 of 5":    {replica(5, 2), critical, VotersMissing, 9 * s, "3 of 5 voters reachable, one more failure loses quorum. "},
	"2 of 5":    {replica(5, 3), noMajority, QuorumLost, 8 * s, "2 of 5 voters reachable. Details: replica 5 "},
	"1 of 5":    {replica(5, 4, silent), noMajority, QuorumLost, 8 * s, "1 of 5 voters reachable. Details: replica 5 "},
	"3 of 4":    {replica(4, 1), critical, VotersMissing, 10 * s, "3 of 4 voters reachable, one more failure loses quorum. "},
	"2 of 3":    {replica(3, 1), critical, VotersMissing, 10 * s, "2 of 3 voters reachable, one more failure loses quorum. "},
	"1 of 2":    {replica(2, 1), noMajority, QuorumLost, 10 * s, "1 of 2 voters reachable. "},
	"1 of 1":    {replica(1, 0), ok, None, 0, "1 of 1 voters reachable, one more failure loses quorum"},
	"no leader": {replica(5, 1, silent), noMajority, NoLeader, 4 * s, "4 of 5 voters reachable, but no leader responds. Details: replica 5 "},

	"first to start":     {replica(5, 3, notReady), starting, Joining, 0, "2 of 5 voters reachable. Details: replica 5 "},
	"others never start": {replica(5, 3, notReady, silent), noMajority, QuorumLost, 8 * s, "2 of 5 voters reachable. Details: replica 5 "},
	"a call has failed":  {replica(3, 2, notReady, func(o *Observation) { o.Replica.Unanswered = true }), noMajority, QuorumLost, 9 * s, "1 of 3"},
	"rejects callers":    {replica(3, 0, rejecting, func(o *Observation) { o.Silence = 2 * s }), noMajority, NoLeader, 2 * s, "no leader responds"},
	"awaits a snapshot":  {replica(3, 0, rejecting, func(o *Observation) { o.Replica.AwaitsSnapshot = true }), starting, Joining, 0, "3 of 3"},
	"briefly silent":     {replica(3, 0, contact(raft.Contact{Ago: 2 * s}, 2)), ok, None, 0, "3 of 3"},
	"refuses":            {replica(3, 0, contact(raft.Contact{Ago: 2 * s, Err: errGone}, 2)), critical, VotersMissing, 2 * s, "2 of 3"},
	"old leader":         {replica(3, 0, contact(raft.Contact{Ago: -1}, 2)), ok, None, 0, "3 of 3"},
	"never seen":         {replica(3, 0, notReady, contact(raft.Contact{Ago: -1}, 2)), starting, Joining, 0, "replica 2 at a:2 not seen yet"},
	"gets a snapshot":    {replica(3, 0, contact(raft.Contact{Ago: s, SnapshotStatus: "receiving"}, 2)), critical, VotersMissing, s, ": receiving"},
	"distant majority":   {replica(3, 0, contact(raft.Contact{Ago: s, RoundTrip: 2 * s}, 2, 3)), critical, VotersMissing, s, "round trip of 2s is too long"},
	"distant leader":     {replica(3, 0, contact(raft.Contact{RoundTrip: 5 * s}, 1)), noMajority, NoLeader, 5 * s, "round trip of 5s"},
	"starved":            {replica(3, 0, starved, silent), noMajority, NoLeader, 4 * s, "replica 1 at a:1: it is starved of CPU"},
	"starved, isolated":  {replica(3, 2, starved), noMajority, QuorumLost, 9 * s, "1 of 3"},
	"slow disk":          {replica(3, 0, stalled(s)), ok, None, 0, "3 of 3"},
	"stalled disk":       {replica(3, 0, stalled(2*s)), noMajority, DiskStalled, 2 * s, "a write to /data has not completed for 2s"},
	"stall explains":     {replica(3, 2, stalled(s)), noMajority, DiskStalled, s, "is stalled"},
	"lost disks":         {replica(3, 2, wiped), noMajority, DisksLost, 9 * s, "run `quorumlock backup -dir /data quorumlock.backup` here"},
	"lost hosted disks":  {replica(3, 2, wiped, as(raft.WithDiscover)), noMajority, QuorumLost, 9 * s, "1 of 3"},
	"grace period":       {replica(3, 0, notReady, func(o *Observation) { o.Replica.GraceLeft = s / 2 }), starting, GracePeriod, 0, "for another 1s"},
	"not added":          {replica(0, 0, notReady, silent), starting, NotAdded, 0, `AddReplica(ctx, 1, "a:1")`},
	"not replaced":       {replica(0, 0, func(o *Observation) { o.Replica.Addresses = map[uint64]string{1: "a:1", 4: "a:1", 6: "a:1", 7: "a:7"} }), starting, NotAdded, 0, "lost-disk 6 1 a:1"},
	"no ID":              {replica(0, 0, waiting, silent), starting, Joining, 0, "it waits"},
	"no ID, no quorum":   {replica(0, 0, waiting, func(o *Observation) { o.Replica.Wait.Lost = &raft.LostQuorum{Address: "a:2", Dir: "/b"} }), noMajority, DisksLost, 0, "/b quorumlock.backup` on a:2"},
	"no log, no quorum":  {replica(0, 0, waiting, func(o *Observation) { o.Replica.Lost = new(raft.LostQuorum) }), noMajority, DisksLost, 0, "take your latest backup"},
	"not promoted":       {replica(3, 1, waiting), starting, Joining, 0, "it waits; replica 3 at a:3 does not respond; 2 of 3"},
	"named voter":        {replica(3, 1, func(o *Observation) { o.Replica.NameOf = func(uint64) string { return "web-3" } }), critical, VotersMissing, 10 * s, "web-3 does not respond"},
	"stopped replica":    {replica(3, 0, stalled(9*s), stopped(errGone)), failed, Stopped, 0, "stopped: gone"},

	"client":            {client(), ok, None, 0, "connected to replica 2"},
	"connecting client": {client(notReady, silent), starting, Joining, 0, NoReplicaText},
	"isolated client":   {client(silent), noMajority, NoReplica, 4 * s, NoReplicaText},
	"told of a stall":   {client(silent, func(o *Observation) { o.Outage = DescribeStall("/data", s) }), noMajority, NoReplica, 4 * s, "is stalled"},

	"instance":             {instance(), ok, None, 0, "3 of 3"},
	"told of a loss":       {instance(ledBy(replica(3, 1))), critical, VotersMissing, 10 * s, "2 of 3"},
	"leader's disk":        {instance(ledBy(replica(3, 0, stalled(2*s)))), noMajority, NoLeader, 2 * s, "web-1 reports: the disk"},
	"own voter knows best": {instance(hosts(replica(3, 1))), critical, VotersMissing, 10 * s, "2 of 3"},
	"own disk":             {instance(hosts(replica(1, 0, stalled(5*s))), leaderless(4*s, NoCluster)), noMajority, DiskStalled, 4 * s, "is stalled"},
	"election":             {instance(leaderless(2*s, NoCluster)), ok, None, 0, "3 of 3"},
	"survivor":             {instance(leaderless(3*s, NoCluster)), noMajority, NoCluster, 3 * s, "an obstacle. Details: no leader responds"},
	"just started":         {instance(restarted, leaderless(8*s, NoCluster)), starting, NoCluster, 0, "looking for a cluster"},
	"started in an outage": {instance(restarted, leaderless(9*s, NoCluster)), noMajority, NoCluster, 9 * s, "looking for a cluster"},
	"behind a DNS cache":   {instance(restarted, leaderless(35*s, BadList)), starting, BadList, 0, "an obstacle"},
	"never listed":         {instance(restarted, leaderless(40*s, BadList)), noMajority, BadList, 40 * s, "an obstacle"},
	"proposed":             {instance(inGrace, leaderless(60*s, NoCluster), func(o *Observation) { o.Instance.Proposed = true }), starting, GracePeriod, 0, "a new cluster is starting"},
	"survivor in grace":    {instance(inGrace, silent), starting, GracePeriod, 0, "for its first 15s"},
	"just after grace":     {instance(func(o *Observation) { o.Silence, o.Instance.FollowedFor = 60*s, 16*s }), starting, Joining, 0, "connecting to a voter"},
	"never links":          {instance(func(o *Observation) { o.Silence, o.Instance.FollowedFor, o.Instance.Silence = 60*s, 24*s, s }), noMajority, NoLeader, s, NoReplicaText},
	"not invited":          {instance(notJoined), starting, Joining, 0, "waiting for the leader at web-1"},
	"cannot host":          {instance(notJoined, func(o *Observation) { o.Instance.HostErr = errGone }), starting, CannotHost, 0, "has failed: gone"},
	"paused":               {instance(func(o *Observation) { o.Instance.Withheld, o.Instance.Silence = Obstacle{NoCluster, "paused"}, s }), noMajority, NoCluster, s, "paused"},
	"stopped instance":     {instance(stopped(errGone)), failed, Stopped, 0, "stopped: gone"},
}

func TestAssess(t *testing.T) {
	for name, want := range assessments {
		t.Run(name, func(t *testing.T) {
			r := Assess(want.o)
			require.Equal(t, want.level, r.Level, r.Summary)
			require.Equal(t, want.cause, r.Cause)
			require.Contains(t, r.Summary, want.says)
			require.Equal(t, want.since, now.Sub(cmp.Or(r.Since, now)))
			require.Equal(t, r.Level == ok || r.Level == degraded || r.Level == critical, r.CanLock())
			require.Equal(t, r, Assess(want.o), "it is pure")
			if r.Level != ok && r.Level != starting {
				require.NotEmpty(t, r.NextStep())
			}
		})
	}
}

// Each case names advice that would do harm there.
func TestNextStepFitsTheDeployment(t *testing.T) {
	members := as(raft.WithMembers)
	for i, c := range []struct {
		o           Observation
		says, never string
	}{
		{replica(5, 2), "heals if you start it with an empty directory", "members replace"},
		{replica(5, 2, members), "members replace", "empty directory"},
		{instance(hosts(replica(5, 2))), "takes over a lost vote", "directory"},
		{replica(5, 1), "Start the unreachable", "Do not restart"},
		{replica(5, 3), "Restore a backup only if", "empty"},
		{replica(5, 3, wiped), "they may have a quorum without this replica. If most disks", "members replace"},
		{replica(5, 3, members), "Options.Contacts. Restore a backup only if", "members replace"},
		{instance(leaderless(9*s, NoCluster)), "power it off and then remove its pods. Never force-delete a pod", "backup"},
		{instance(hosts(replica(3, 2))), "Restart instances that have crashed", "backup"},
		{instance(restarted, leaderless(s, NoCluster)), "Wait", "Restart"},
		{instance(inGrace), "Wait", "Restart instances"},
		{instance(leaderless(9*s, BadList)), "Check the name", "Restart"},
		{instance(leaderless(9*s, NoFounder)), "start one instance without Join", "by themselves"},
		{instance(restarted, leaderless(s, Mismatch)), "the same Options.Groups", "Wait"},
		{instance(hosts(replica(3, 0, stalled(9*s)))), "this instance's disk", "keep its directory"},
		{client(silent), "dashboard of a replica", "backup"},
		{replica(5, 0, silent), "check the network", "backup"},
		{replica(5, 0, stopped(errs.ErrRemoved)), "joins under a new id", "members add"},
		{replica(5, 0, members, stopped(errs.ErrRemoved)), "members add", "joins under"},
		{replica(5, 0, members, stopped(errs.ErrWiped)), "Never start this replica from an older copy", "restart"},
		{replica(5, 0, stopped(errs.ErrFormat)), "upgrade", "empty"},
		{replica(5, 0, members, stopped(errs.ErrGroups)), "Correct the options", "empty"},
		{client(stopped(errs.ErrTakenOver)), "its own identity", "directory"},
		{instance(stopped(errGone)), "restart this process", "directory"},
	} {
		require.Contains(t, Assess(c.o).NextStep(), c.says, i)
		require.NotContains(t, Assess(c.o).NextStep(), c.never, i)
	}
	require.Empty(t, Assess(replica(5, 0)).NextStep()+Assess(replica(5, 0, notReady)).NextStep())
}

func TestAfterQuorumCheck(t *testing.T) {
	r := Assess(replica(5, 0)).AfterQuorumCheck(errGone)
	require.Equal(t, "no majority: gone", r.String())
	require.Contains(t, r.NextStep(), "election may be under way")
	require.Equal(t, starting, Assess(instance(inGrace)).AfterQuorumCheck(errGone).Level)
	require.Equal(t, QuorumLost, Assess(replica(5, 3)).AfterQuorumCheck(errGone).Cause)
}
