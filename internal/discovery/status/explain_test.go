package status

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// newExplainer returns the explainer of app-1, which has got no answer. Host 2 is app-z, and host 3 is app-a.
func newExplainer() Explainer {
	s := state.New(state.Config{Groups: 1, Times: timing.Times{AnswerAge: 30 * time.Second, Settle: 2 * time.Second, Stuck: time.Minute}})
	s.Label.Host = "app-1"
	s.SetAddress(state.Time{}, addr(1))
	hosts := map[string]string{addr(2): "app-z", addr(3): "app-a"}
	return Explainer{State: s, NameOf: func(address string) string { return report.Label{Host: hosts[address]}.At(address) }}
}

const (
	ownName   = "app-1 (198.19.0.1:7000)"
	otherName = "app-z (198.19.0.2:7000)"
)

var otherReport = &report.Report{Label: report.Label{Host: "app-z"}, Address: addr(2), Groups: 4, ListSize: 3, Obstacle: "two\nlines"}

func TestTextOfAFounding(t *testing.T) {
	e := newExplainer()
	e.State.RecordAnswer(state.Time{}, addrs(1, 4), nil, time.Second)
	e.State.HostErr = errors.New("no space")
	const ownList = "[198.19.0.1:7000 198.19.0.4:7000]"
	for _, tt := range []struct {
		verdict rules.Verdict
		want    string
	}{
		{rules.Verdict{}, `the condition "" is not met`},
		{rules.Verdict{Unmet: rules.AllAccept}, `the condition "all_accept" is not met`},
		{rules.Verdict{Unmet: rules.FounderCanHost}, ownName + " cannot host a replica: no space. Next step: " + health.DirAdvice},
		{rules.Verdict{Unmet: rules.FounderAgrees, Cause: &rules.Verdict{Unmet: rules.NotLeaving}}, ownName + ": it is shutting down"},
		{rules.Verdict{Unmet: rules.ReportsAreJudged, Report: otherReport}, otherName + `: two\nlines`},
		{rules.Verdict{Unmet: rules.GroupsAgree, Report: otherReport}, "Options.Groups is 1 at " + ownName + " and 4 at " + otherName + ": it must be the same"},
		{rules.Verdict{Unmet: rules.ListsAgree, Report: otherReport}, "the discovery lists differ: " + ownName + " has " + ownList + ", and " + otherName + " has another list of 3"},
		{rules.Verdict{Unmet: rules.VotersHadTime, Responding: 2, Voters: 3}, "2 of 3 voters respond, but have no leader. Next step: Wait: they have 1m0s"},
		{rules.Verdict{Unmet: rules.NotProposing}, "it is bootstrapping a new cluster"},
		{rules.Verdict{Unmet: rules.QuorumIsSilent}, "it is waiting up to 2s for a leader of its cluster"},
		{rules.Verdict{Unmet: rules.ListIsNoSample}, "the discovery list keeps changing"},
		{rules.Verdict{Unmet: rules.ListHasSettled}, "Wait: the list must stay the same for 2s"},
		{rules.Verdict{Unmet: rules.AnswererIsListed, Report: otherReport}, otherName + " is running, but is missing from the discovery list " + ownList},
		{rules.Verdict{Unmet: rules.NoOlderRelease, Addresses: addrs(2)}, otherName + " runs a release before d59d7776"},
		{rules.Verdict{Unmet: rules.RefuserIsListed, Addresses: addrs(2)}, otherName + " is running with other credentials"},
		{rules.Verdict{Unmet: rules.PromiseBinds, Addresses: addrs(2, 3)}, otherName + " is not listed, but may have restarted"},
		{rules.Verdict{Unmet: rules.EveryVoterCounts, Addresses: addrs(2, 3)}, "the replicas at [app-a (198.19.0.3:7000) " + otherName + "] are not listed"},
		{rules.Verdict{Unmet: rules.ReportIsCompared}, "it has changed since its last report"},
	} {
		require.Contains(t, e.Founding(tt.verdict), tt.want)
	}
}

func TestTextOfAResumption(t *testing.T) {
	e := newExplainer()
	noProof := func(cause rules.Reason) rules.Verdict {
		return rules.Verdict{Unmet: rules.NeverRunsTwice, Cause: &rules.Verdict{Unmet: cause, Report: otherReport}}
	}
	for _, tt := range []struct {
		verdict rules.Verdict
		want    string
	}{
		{rules.Verdict{Unmet: rules.NotLeaving}, "the instance is shutting down"},
		{rules.Verdict{Unmet: rules.ListNamesInstance}, "Discover has not returned yet"},
		{rules.Verdict{Unmet: rules.NotPaused}, "the process has just started, or was paused"},
		{rules.Verdict{Unmet: rules.NoListedRival, Report: otherReport}, "another cluster is running at " + otherName},
		{noProof(rules.AllDeclare), "a new cluster may have replaced the old one. Details: Options.StaysListed is not set"},
		{noProof(rules.SandboxIsSame), "the kernel does not identify network namespaces"},
		{noProof(rules.SandboxIsOfReplica), "nothing shows that the address stayed listed"},
		{noProof(rules.ListedInCaches), "listed for less than 30s, so a cached answer may have lacked it"},
		{noProof(rules.NoBackupWaits), "an instance has Options.Restore"},
		{noProof(rules.NoOtherCluster), otherName + " knows another cluster"},
		{noProof(rules.OthersHadTime), "the other instances have had no time to answer"},
	} {
		require.Contains(t, e.Resumption(tt.verdict), tt.want)
	}
	require.Empty(t, e.Resumption(rules.Verdict{Unmet: rules.IsResuming}))
}

func TestTextOfAListProblem(t *testing.T) {
	e := newExplainer()
	s := e.State
	text := func() string { return e.Founding(rules.Verdict{Unmet: rules.ListNamesInstance}) }
	s.RecordAnswer(state.Time{}, addrs(1), nil, time.Second)
	require.Empty(t, e.ListProblem())
	s.RecordAnswer(state.Time{}, addrs(2), nil, time.Second)
	require.Contains(t, text(), "198.19.0.1:7000 is missing from the discovery list [198.19.0.2:7000]")
	s.AddressErr = errors.New("a shared name")
	require.Equal(t, "a shared name", text())
	s.RecordAnswer(state.Time{}, nil, errors.New("no\nname server"), time.Second)
	require.Equal(t, `no\nname server`, text())
}
