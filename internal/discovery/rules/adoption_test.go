package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

func TestMayFollow(t *testing.T) {
	for name, c := range map[string]struct {
		voters, ours, theirs []int // the first voter reports to host 9
		want                 bool
	}{
		"all voters are listed":               {[]int{1, 2}, []int{1, 2, 9}, []int{1, 2, 3, 9}, true},
		"its list lacks this instance":        {[]int{1, 2}, []int{1, 2, 9}, []int{1, 2}, false},
		"most voters are in the same list":    {[]int{1, 2, 3}, []int{1, 2, 9}, []int{1, 2, 9}, true},
		"most voters are in another list":     {[]int{1, 2, 3}, []int{1, 2, 9}, []int{1, 2, 3, 9}, false},
		"half are in the same list":           {[]int{1, 2}, []int{1, 9}, []int{1, 9}, false},
		"the only voter has the same list":    {[]int{1}, []int{1, 9}, []int{1, 9}, true},
		"the only voter has another list":     {[]int{1}, []int{1, 8, 9}, []int{1, 9}, false},
		"the sender is missing from the list": {[]int{1, 2, 3}, []int{2, 3, 9}, []int{2, 3, 9}, false},
	} {
		r, theirs := leaderReport(clusterOf(1, 1, c.voters...), c.voters[0]), listOf(time.Second, c.theirs...)
		r.List = theirs.Digest
		require.Equal(t, c.want, MayFollow(r, listOf(time.Second, c.ours...), theirs.Has(addr(9))), name)
	}
}

// Host 3 leads the cluster that is to be judged.
func adoptionOf(in *instance) Adoption { return DecideAdoption(in.State, in.now, in.latest(3)) }

func TestAdoptionWithoutARunningCluster(t *testing.T) {
	other := clusterOf(2, 1, 3, 4)
	searching := func(in *instance) {
		in.answer(1, 2, 3, 4)
		in.leads(3, other)
	}
	check(t, searching, adoptionOf, []row[Adoption]{
		{"the cluster runs", nil, Adopt},
		{"the cluster is in its grace period", func(in *instance) { in.from(3).Replica.Ready = false }, Adopt},
		{"the cluster has no quorum", func(in *instance) { in.from(3).Replica.Quorum = false }, Ignore},
		{"the cluster has other groups", func(in *instance) { in.from(3).Groups = 2 }, Ignore},
		{"the cluster was replaced", func(in *instance) { in.NoteReplaced(in.now, other) }, Ignore},
		{"the sender does not list this instance", func(in *instance) { in.message(3).ListsYou = false }, Ignore},
		{"the instance follows the cluster already", func(in *instance) { in.Adopt(in.now, other) }, Ignore},
		{"a running cluster takes the place of a proposed cluster", func(in *instance) {
			in.Accept(in.now, proposedBy(3, 2))
			in.message(3).ListsYourCluster = false
		}, Adopt},
		{"a cluster in its grace period does not", func(in *instance) {
			in.Accept(in.now, proposedBy(1, 2))
			in.from(3).Replica.Ready = false
		}, Ignore},
		{"a single member has another list, which no cache explains", func(in *instance) {
			in.answerFor(timing.MaxAnswerAge, 1, 3)
			in.leads(3, clusterOf(2, 1, 3)).List = "another"
		}, Adopt},
	})
}

// establishedBesideALaterCluster is the base of the next two tables.
func establishedBesideALaterCluster(in *instance) {
	in.answer(1, 2, 3, 4)
	in.follow(clusterOf(2, 1, 1, 2))
	in.leads(3, clusterOf(3, 1, 3, 4))
}

func TestAdoptionByAnEstablishedInstance(t *testing.T) {
	earlier := clusterOf(1, 1, 3, 4)
	check(t, establishedBesideALaterCluster, adoptionOf, []row[Adoption]{
		{"the later cluster wins", nil, Adopt},
		{"the earlier cluster does not", func(in *instance) { in.leads(3, earlier) }, Ignore},
		{"unless the own cluster has long been silent", func(in *instance) {
			in.wait(times.Stuck)
			in.leads(3, earlier)
		}, Adopt},
		{"the other cluster is not listed", func(in *instance) { in.answer(1, 2, 3) }, Ignore},
		{"the sender does not list this instance", func(in *instance) { in.message(3).ListsYou = false }, Ignore},
		{"the sender does not list the running cluster", func(in *instance) {
			in.answer(1, 3, 4)
			in.message(3).ListsYourCluster = false
		}, Ignore},
		{"the instance may only be cut off", func(in *instance) {
			in.wait(times.Stuck)
			in.message(3).ListsYourCluster = false
		}, Ignore},
		{"the silent cluster has left both lists", func(in *instance) {
			in.answerFor(times.Stuck, 1, 3, 4)
			in.message(3).ListsYourCluster = false
		}, Adopt},
		{"a single member lists several members", func(in *instance) { in.leads(3, clusterOf(3, 1, 3)).List = "another" }, Adopt},
		{"two single members have different lists", func(in *instance) {
			in.follow(clusterOf(2, 2, 1))
			in.leads(3, clusterOf(3, 1, 3)).List = "another"
		}, Ignore},
		{"the sender does not list the only member", func(in *instance) {
			in.follow(clusterOf(2, 2, 5))
			in.message(3).ListsYourCluster = false
		}, Ignore},
	})
}

func summaryWith(token fencing.Token) *report.Summary {
	return &report.Summary{Groups: []locktype.GroupStatus{{Token: token}}}
}

func TestTokensMustNotFall(t *testing.T) {
	const seen = 1000
	const highestUsed = seen + wire.TokensPerCachedLock // by a lingering hold
	otherHasLowerTokens := func(in *instance) {
		establishedBesideALaterCluster(in)
		own := leaderReport(in.Cluster(), 2)
		own.Replica.Summary = summaryWith(seen)
		in.Learn(in.now, own)
		in.from(3).Replica.Summary = summaryWith(highestUsed - 1)
	}
	check(t, otherHasLowerTokens, adoptionOf, []row[Adoption]{
		{"the other cluster would win as the later cluster", func(in *instance) { in.from(3).List = "another" }, ReportAsReplaced},
		{"the sender has the same list", func(in *instance) { in.wait(times.Stuck) }, ReportAsReplaced},
		{"the sender may be of another deployment", func(in *instance) {
			in.wait(times.Stuck)
			in.from(3).List = "another"
		}, Ignore},
		{"the tokens have caught up", func(in *instance) { in.from(3).Replica.Summary = summaryWith(highestUsed) }, Adopt},
		{"only a slot has lower tokens", func(in *instance) {
			in.from(3).Replica.Summary = summaryWith(highestUsed)
			in.from(3).Replica.Summary.SlotToken = seen
		}, ReportAsReplaced},
		{"the sender is no leader", func(in *instance) { in.from(3).Replica.Summary = nil }, Ignore},
		{"the instance has Join", func(in *instance) { in.Join = true }, Adopt},
		{"the token was of the same cluster", func(in *instance) {
			in.from(3).Cluster = clusterOf(2, 2, 3, 4)
			in.Abandon(in.now)
		}, Adopt},
	})
}

func TestDecideInvitation(t *testing.T) {
	c := clusterOf(1, 1, 1, 2)
	host2Invites := func(in *instance) {
		in.follow(c)
		in.leads(2, c)
	}
	rule := func(in *instance) outcome { return outcomeOf(DecideInvitation(in.State, in.latest(2), 1)) }
	check(t, host2Invites, rule, []row[outcome]{
		{"it is a member", nil, permitted},
		{"it has accepted a proposal since", func(in *instance) { in.Accept(in.now, proposedBy(2, 3)) }, unmet(FollowsInviter)},
		{"it follows no cluster", func(in *instance) { in.Abandon(in.now) }, unmet(FollowsInviter)},
		{"the replica was removed since", func(in *instance) { in.SetMembers(in.now, clusterOf(1, 2, 2)) }, unmet(FollowsInviter)},
		{"the sender hosts no replica", func(in *instance) { in.from(2).Replica = nil }, unmet(FollowsInviter)},
	})
}

// For a merge, an only voter also demands what any instance demands for an adoption.
func TestOnlyVoterMerges(t *testing.T) {
	meetsAnotherOnlyVoter := func(in *instance) {
		in.answer(1, 2)
		in.follow(clusterOf(1, 1, 1))
		in.leads(2, clusterOf(2, 1, 2))
	}
	check(t, meetsAnotherOnlyVoter, func(in *instance) bool { return mayMerge(in.State, in.latest(2)) }, []row[bool]{
		{"they have the same list", nil, true},
		{"the other list lacks this cluster", func(in *instance) { in.message(2).ListsYourCluster = false }, false},
		{"a cache may explain that the lists differ", func(in *instance) { in.from(2).List = "another" }, false},
	})
}
