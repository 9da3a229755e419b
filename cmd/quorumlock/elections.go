package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/work"
)

const (
	// keysAndJobsNote follows a search for keys and singletons that has found nothing.
	keysAndJobsNote = "The name of a key includes its prefix, and -find matches any part of a name. Jobs are in quorumlock jobs."
	// recoveryNote says why a repaired key or singleton is still shown as failing.
	recoveryNote = "It counts as running after about 10 s without a failure, or later if the earlier attempts were slow to fail."
)

// elections implements "quorumlock elections", which lists the singletons and the spreads.
func (t *tool) elections() func(context.Context, []string) error {
	return list[api.Elections, api.Lock]{
		path: "elections.json", searchParam: "prefix",
		head:      "NAME\tLEADER\tVALUE\tTOKEN\tLEADER FOR\tCANDIDATES\tSTATE\tERROR",
		split:     func(p api.Elections) ([]api.Lock, string) { return p.Elections, p.Next },
		formatRow: formatElectionRow,
		findUsage: "show only the singletons and keys whose name or owner contains this `text`",
		found:     func(p api.Elections) string { return p.Find },
		itemName:  "key or singleton", otherPlaces: keysAndJobsNote,
	}.command(t)
}

func formatElectionRow(l api.Lock) string {
	if l.Spread != nil {
		return formatSpreadRow(l)
	}
	h, e := firstHolder(l), cmp.Or(l.Election, new(api.Election))
	return formatCells(shellQuote(l.Name), h.Owner, h.Value, h.Token, heldFor(h, l.Stale), l.WaiterCount,
		lastKnown(e.State, l.Stale), formatElectionError(*e))
}

const failingHead = "NAME\tSTATE\tOWNER\tFAILING FOR\tATTEMPTS\tRETRY IN\tERROR"

// failing implements "quorumlock failing", which lists the keys and singletons that do not run.
func (t *tool) failing() func(context.Context, []string) error {
	return list[api.FailingElections, api.Election]{
		path: "failing.json", searchParam: "prefix", head: failingHead,
		split:     func(p api.FailingElections) ([]api.Election, string) { return p.Elections, p.Next },
		formatRow: formatFailingRow,
		findUsage: "show only those whose name, owner or error contains this `text`",
		found:     func(p api.FailingElections) string { return p.Find },
		itemName:  "failing key or singleton", otherPlaces: keysAndJobsNote,
		note: func(p api.FailingElections) string {
			if p.Unlisted == 0 {
				return ""
			}
			return fmt.Sprintf("The spreads count %s that they do not name. quorumlock election NAME shows any key.",
				countOf(p.Unlisted, "more key", "more keys"))
		},
	}.command(t)
}

func formatFailingRow(e api.Election) string {
	failingFor := ""
	if !e.FailingSince.IsZero() {
		failingFor = ongoingAge(e.FailingSince, e.Stale)
	}
	return formatCells(shellQuote(e.Name), lastKnown(e.State, e.Stale), e.Owner, failingFor, nonZero(e.Attempts), formatWait(e.NextRetry),
		formatElectionError(e))
}

func formatElectionError(e api.Election) string { return joinKnown(": ", e.Problem, e.Error) }

// election implements "quorumlock election", which shows one key or singleton.
func (t *tool) election() func(context.Context, []string) error {
	return detailCommand(t, "election.json", "which key or singleton?", formatElection)
}

func formatElection(e api.Election) string {
	var d details
	d.add("name", shellQuote(e.Name))
	d.add("state", lastKnown(e.State, e.Stale))
	d.add("key of", shellQuote(e.Spread))
	if e.Session != "" {
		d.add("held by", e.Owner)
	}
	d.add("session", e.Session)
	d.add("token", e.Token)
	d.add("held since", formatMoment(e.RunningSince))
	d.add("failing since", formatMoment(e.FailingSince))
	d.add("attempts", nonZero(e.Attempts))
	d.add("deaths", nonZero(e.Deaths))
	d.add("problem", e.Problem)
	d.add("last error", e.Error)
	if e.Session == "" {
		e.FailedOn = cmp.Or(e.FailedOn, e.Owner)
	}
	d.add("failed on", e.FailedOn)
	d.add("next retry", formatMoment(e.NextRetry))
	if e.Load != 0 || !e.LastProgress.IsZero() {
		d.add("load", strconv.FormatFloat(e.Load, 'f', 2, 64)+" units each second")
	}
	d.add("last progress", formatMoment(e.LastProgress))
	return d.String() + formatStep(electionStep(e))
}

// electionStep returns what the operator should do about a key or a singleton, and the command for that.
func electionStep(e api.Election) (step, command string) {
	name := asArgument(e.Name)
	switch {
	case e.Stale: // the warning about the quorum has the step
	case e.State == api.StateUnknown:
		return unknownNameStep(e.Name)
	case e.State == api.StateBackingOff:
		return "Processes have died soon after they started this key. Take it off the list, or repair its function.\n" +
			"Each try may kill another process. After the repair, end the wait with", "retry " + name
	case isTryingAgain(e):
		return "A new attempt is running. " + recoveryNote + "\nIf the attempts keep growing, repair the cause of the error. Check again with",
			"election " + name
	case e.State == api.StateFailing && !e.NextRetry.IsZero():
		return "Repair the cause of the error. Then wait for the next retry, or end the wait with", "retry " + name
	case e.State == api.StateFailing:
		return "Repair the cause of the error. If the function hangs, restart its process.", ""
	case e.State == api.StateNoLeader && e.Spread != "":
		return "If this lasts, see which processes take no keys, and whether something else holds the lock:",
			"elections " + asArgument(e.Spread) + "\n    quorumlock lock " + name
	case e.State == api.StateNoLeader:
		return "If this lasts, check that a healthy process campaigns for it. See who waits for the lock with", "lock " + name
	}
	return "", ""
}

// isTryingAgain reports whether a key or a singleton fails only by the record of its earlier attempts.
func isTryingAgain(e api.Election) bool {
	// A singleton releases its lock for the backoff. So while it is held, NextRetry is that of another process.
	isHeldSingleton := e.Spread == "" && e.Session != ""
	return e.State == api.StateFailing && work.IsRetried(e.Problem) && (e.NextRetry.IsZero() || isHeldSingleton)
}

// retry implements "quorumlock retry", which ends the backoff of a key or a singleton.
func (t *tool) retry() func(context.Context, []string) error {
	prepare := t.addRequestFlags()
	return func(ctx context.Context, args []string) error {
		fields, err := prepare(retryAction, args)
		if err != nil {
			return err
		}
		name := args[0]
		result, err := t.performAction(ctx, retryAction, fields)
		if err != nil {
			return t.adviseOnConflict(ctx, name, err)
		}
		return t.printResult(result, fmt.Sprintf("done: %s: a new attempt of %s was requested.\n%s", retryAction.path, shellQuote(name), recoveryNote)+
			formatStep("See the result with", "election "+asArgument(name)))
	}
}
