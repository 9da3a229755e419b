package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// This file has the text of the verdicts. Instances of other releases show that text too.

// UnknownNamespace says why StaysListed cannot work on this machine.
const UnknownNamespace = "Options.StaysListed has no effect: the kernel does not identify network namespaces, which Linux does from 5.14 on"

// An Explainer puts the verdicts about one instance into words. The state must not have changed since a verdict.
type Explainer struct {
	State  *state.State
	NameOf func(address string) string
}

// Founding says why the instance does not propose, agree to or accept a new cluster. It returns "" only if v permits that.
func (e Explainer) Founding(v rules.Verdict) string {
	s := e.State
	ownName := s.Label.At(s.Address())
	switch v.Unmet {
	case rules.FounderCanHost:
		return health.Advise(fmt.Sprintf("%s cannot host a replica: %v", ownName, s.HostErr), health.DirAdvice)
	case rules.FounderAgrees:
		return ownName + ": " + printable.Escape(e.Founding(*v.Cause))
	case rules.ReportsAreJudged:
		return v.Report.Name() + ": " + printable.Escape(v.Report.Obstacle)
	case rules.GroupsAgree:
		return fmt.Sprintf("Options.Groups is %d at %s and %d at %s: it must be the same", s.Groups, ownName, v.Report.Groups, v.Report.Name())
	case rules.ListsAgree:
		problem := fmt.Sprintf("the discovery lists differ: %s has %s, and %s has another list of %d addresses", // a report has only a digest
			ownName, list.Abbreviate(s.List.Addresses), v.Report.Name(), v.Report.ListSize)
		return health.Advise(problem, health.ListAdvice)
	case rules.VotersHadTime:
		return health.Advise(fmt.Sprintf("%d of %d voters respond, but have no leader", v.Responding, v.Voters),
			fmt.Sprintf("Wait: they have %v to elect a leader, and then the instances bootstrap a new cluster", s.Times.Stuck))
	case rules.NotLeaving:
		return "it is shutting down"
	case rules.NotProposing:
		return "it is bootstrapping a new cluster"
	case rules.QuorumIsSilent:
		return fmt.Sprintf("it is waiting up to %v for a leader of its cluster", s.Times.Settle)
	case rules.ListNamesInstance:
		return e.ListProblem()
	case rules.ListIsNoSample:
		return health.Advise("the discovery list keeps changing", "Check that each lookup returns all instances, not a sample")
	case rules.ListHasSettled:
		return health.Advise("the discovery list is new or has just changed", fmt.Sprintf("Wait: the list must stay the same for %v", s.Times.Settle))
	case rules.AnswererIsListed:
		return health.Advise(v.Report.Name()+" is running, but is missing from the discovery list "+list.Abbreviate(s.List.Addresses),
			health.ListAdvice+". If that instance belongs to another deployment, give each deployment its own Options.Cluster")
	case rules.RefuserIsListed:
		return health.Advise(e.NameOf(v.Addresses[0])+" is running with other credentials, and has left the discovery list",
			"If that process belongs to this deployment, correct the secret and the list. Otherwise restart this instance")
	case rules.NoOlderRelease:
		return olderRelease(e.NameOf(v.Addresses[0])).String()
	case rules.PromiseBinds:
		return health.Advise(e.NameOf(v.Addresses[0])+" is not listed, but may have restarted since DNS cached the discovery list",
			fmt.Sprintf("Wait up to %v for the cached list to expire", s.List.AnswerAge()))
	case rules.EveryVoterCounts:
		return health.Advise(fmt.Sprintf("the replicas at %s are not listed, but may be newer than a cached answer from DNS", e.names(v.Addresses)),
			fmt.Sprintf("Wait up to %v for the cached discovery list to expire", s.List.AnswerAge()))
	case rules.DroppedHaveStopped:
		return health.Advise(fmt.Sprintf("the instances at %s have left the discovery list, but may still be granting locks", e.names(v.Addresses)),
			fmt.Sprintf("Wait up to %v for them to stop", s.Times.StopTime))
	case rules.ReportIsCompared:
		return "it has changed since its last report"
	}
	return explainOther(v)
}

// Resumption says why the instance does not reopen the recorded replica. It returns "" if v permits that, or there is no
// such replica.
func (e Explainer) Resumption(v rules.Verdict) string {
	switch v.Unmet {
	case rules.IsResuming:
		return ""
	case rules.NotLeaving:
		return "the instance is shutting down"
	case rules.ListNamesInstance:
		return e.ListProblem()
	case rules.NotPaused:
		return "the process has just started, or was paused"
	case rules.NoListedRival:
		return "another cluster is running at " + v.Report.Name()
	case rules.NeverRunsTwice:
		return health.Message{
			Problem: "no instance that has run throughout the restart responds, so a new cluster may have replaced the old one",
			Details: e.Resumption(*v.Cause),
		}.String()
	case rules.AllDeclare:
		return "Options.StaysListed is not set"
	case rules.SandboxIsSame:
		return UnknownNamespace
	case rules.SandboxIsOfReplica:
		return "Options.StaysListed does not apply: nothing shows that the address stayed listed. That is normal after Shutdown, " +
			"and at the first restart with the option. Otherwise check that the discovery list keeps the address of a crashed process"
	case rules.ListedInCaches:
		return fmt.Sprintf("Options.StaysListed does not apply: the instance had been listed for less than %v, so a cached answer may have lacked it", e.State.List.AnswerAge())
	case rules.NoBackupWaits:
		return "an instance has Options.Restore"
	case rules.NoOtherCluster:
		return v.Report.Name() + " knows another cluster"
	case rules.OthersHadTime:
		return "the other instances have had no time to answer"
	}
	return explainOther(v)
}

// olderRelease says that the named instance is refused for its release.
func olderRelease(name string) health.Message {
	return health.Message{Problem: name + " " + errs.OlderRelease, Step: strings.ToUpper(errs.UpgradeStep[:1]) + errs.UpgradeStep[1:]}
}

// explainOther covers the verdicts that have no text of their own.
func explainOther(v rules.Verdict) string {
	if v.Permits() {
		return ""
	}
	return fmt.Sprintf("the condition %q is not met", v.Unmet)
}

// ListProblem says what keeps the instance from finding itself in the list, or returns "".
func (e Explainer) ListProblem() string {
	s := e.State
	switch l := s.List; {
	case s.FindsItself():
		return ""
	case l.Err != nil:
		return printable.Escape(l.Err.Error())
	case s.AddressErr != nil:
		return s.AddressErr.Error()
	case l.Addresses == nil:
		return "Discover has not returned yet"
	}
	return health.Advise(fmt.Sprintf("%s is missing from the discovery list %s", cmp.Or(s.Address(), "this machine"), list.Abbreviate(s.List.Addresses)),
		"Allow 30 s for DNS caches to expire. Then check that the list includes instances that are not ready: "+
			"in Kubernetes, use a headless Service (clusterIP: None) with publishNotReadyAddresses: true. "+
			"Kubernetes lists a pod only after all its containers have started, and their postStart hooks have ended")
}

// names lists the instances at the addresses, in the order of their names.
func (e Explainer) names(addresses []string) string {
	var names []string
	for _, address := range addresses {
		names = append(names, e.NameOf(address))
	}
	slices.Sort(names)
	return list.Abbreviate(names)
}
