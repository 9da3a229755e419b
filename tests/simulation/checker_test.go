package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// A sketch is a history made by hand. Its times are in seconds, its TTL is 10 and its election timeout 1.
type sketch struct{ *History }

func at(seconds float64) moment { return moment(seconds * float64(time.Second)) }

func newSketch() sketch {
	s := sketch{&History{Start: time.UnixMicro(0), Plan: &Plan{Election: at(1), TTL: at(10), Features: []feature{quotas}}}}
	for _, k := range []kind{kindReplica, kindClient, kindIdentity, kindNumbered, kindUnnumbered} {
		s.Lives = append(s.Lives, &Life{Name: string(k), Process: string(k), Kind: k})
	}
	return s
}

func (s sketch) life(k kind) *Life {
	return s.Lives[slices.IndexFunc(s.Lives, func(l *Life) bool { return l.Kind == k })]
}

// hold adds an exclusive hold that is asked for just before from, and released at until.
func (s sketch) hold(k kind, name string, token fencing.Token, from, until float64) *Claim {
	c := &Claim{ID: len(s.Claims) + 1, Name: name, Life: string(k), Owner: string(k), TTL: at(10), Terms: Terms{Mode: quorumlock.ModeExclusive},
		Asked: at(from - .1), Granted: at(from), Until: at(until), Token: token, LastToken: token, Outcome: released}
	s.Claims = append(s.Claims, c)
	return c
}

// loseHoldWithoutList lets an instance lose a hold in an outage of DNS. It returns another instance, which dies in that outage.
func (s sketch) loseHoldWithoutList() (other *Life) {
	other = &Life{Name: "other", Process: "other", Kind: kindInstance, Ready: at(1), Ended: at(30)}
	s.Plan.Features = []feature{discovery}
	s.Lives = append(s.Lives, other, &Life{Name: string(kindInstance), Process: "last", Kind: kindInstance, Ready: at(1)})
	s.hold(kindInstance, "a", 1, 1, 54).Outcome = lost
	s.Faults = []*Fault{{Kind: badList, From: at(20), To: at(60), Note: string(listFails)}}
	return other
}

func (s sketch) end(c *Claim, how exit) {
	l := s.life(kind(c.Life))
	c.Outcome, l.Ended, l.Gone, l.Exit, l.Clean = withLife, c.Until, c.Until, how, how == byShutdown
}

func (s sketch) request(c *Claim, method string, delivered float64) *Request {
	r := &Request{Life: c.Life, Method: method, Claim: c.ID, Sent: c.Asked, Delivered: at(delivered), Done: at(delivered)}
	s.Requests = append(s.Requests, r)
	return r
}

func (s sketch) shows(c *Claim, when float64) {
	s.Looks = append(s.Looks, &Look{Name: c.Name, From: at(when), To: at(when), Holders: []Seen{{Owner: c.Owner}}})
}

func (s sketch) fault(k feature, from, to float64) {
	s.Faults = append(s.Faults, &Fault{Kind: k, From: at(from), To: at(to), Slot: -1})
}

// cronJob adds a job that is planned at 20, 40 and 60, with a successful attempt of each of the given runs.
func (s sketch) cronJob(runs ...float64) *CronJob {
	j := &CronJob{Planned: []moment{at(20), at(40), at(60)}, Final: at(60)}
	for i, planned := range runs {
		from := at(planned + float64(i))
		j.Attempts = append(j.Attempts, &CronAttempt{Life: string(kindClient), Planned: at(planned), From: from, Until: from, Token: fencing.Token(i), Succeeded: true})
	}
	s.Plan.Features, s.CronJobs = []feature{discovery}, append(s.CronJobs, j)
	return j
}

// requestRun adds a request with a number, and its successful run. That begins at from, after all other runs of the job.
func (j *CronJob) requestRun(number int, from float64) (*RunRequest, *RequestedRun) {
	order := len(j.Attempts) + len(j.RequestedRuns)
	request := &RunRequest{At: at(from), Number: number}
	run := &RequestedRun{
		Life: string(kindClient), Planned: at(from), From: at(from), Until: at(from + 1), Token: fencing.Token(order), Succeeded: true, Order: order,
		Request: len(j.Requests),
	}
	j.Requests, j.RequestedRuns = append(j.Requests, request), append(j.RequestedRuns, run)
	return request, run
}

// trials adds a trial every two seconds, among three listed pods of which two are healthy.
func (s sketch) trials(from, to float64, allRespond bool, err string) {
	s.Plan.Features = []feature{discovery}
	for ; from < to; from += 2 {
		s.Trials = append(s.Trials, Trial{From: at(from), To: at(from + 1), Healthy: 2, Listed: 3, AllRespond: allRespond, Err: err})
	}
}

// tallies adds a tally every two seconds, in which a replica and a client run the given numbers of keys. It returns the last.
func (s sketch) tallies(from, to float64, ofReplica, ofClient int) *Tally {
	for ; from <= to; from += 2 {
		s.Tallies = append(s.Tallies, Tally{At: at(from), Shares: []Share{
			{Life: string(kindReplica), Keys: ofReplica, IsReady: true}, {Life: string(kindClient), Keys: ofClient, IsReady: true}}})
	}
	return &s.Tallies[len(s.Tallies)-1]
}

// loadedTallies adds a tally every two seconds until a moment, in which three members have the given loads and the keys of a
// plan with changingLoads. It returns the last.
func (s sketch) loadedTallies(to float64, loads [3]float64) *Tally {
	s.Plan.Features = []feature{discovery, changingLoads}
	for now := 2.; now <= to; now += 2 {
		t := Tally{At: at(now), HeaviestKey: 1}
		for i, load := range loads {
			t.Shares = append(t.Shares, Share{Life: s.Lives[i].Name, Keys: numLoadedKeys / len(loads), IsReady: true, Load: load})
			t.TotalLoad += load
		}
		s.Tallies = append(s.Tallies, t)
	}
	return &s.Tallies[len(s.Tallies)-1]
}

// term adds a term of a key of the spread.
func (s sketch) term(k kind, key string, from, until float64) *Claim {
	return s.hold(k, spreadPrefix+key, fencing.Token(len(s.Claims)+1), from, until)
}

// dieWith adds terms of a key whose processes crash a second after their start.
func (s sketch) dieWith(key string, starts ...float64) {
	s.Plan.Features = []feature{discovery}
	for _, start := range starts {
		l := &Life{Name: fmt.Sprint("dead at ", start), Kind: kindInstance, Ended: at(start + 1), Exit: byCrash}
		c := s.term(kindInstance, key, start, start+1)
		c.Life, c.Outcome = l.Name, withLife
		s.Lives = append(s.Lives, l)
	}
}

// keyGoal adds a goal that applies from 10 to 100.
func (s sketch) keyGoal(g *Goal) {
	g.From, g.To = at(10), at(100)
	s.Plan.Features, s.Goals = []feature{discovery}, append(s.Goals, g)
}

// containDeadlyKey adds that goal, and returns the keys that its only tally calls deadly.
func (s sketch) containDeadlyKey() (named []string) {
	s.keyGoal(&Goal{What: deadlyKeyIsContained})
	named = []string{deadlyTenant}
	s.Tallies = []Tally{{At: at(90), Deadly: named}}
	return named
}

func (s sketch) force(c *Claim, when float64) {
	s.Forces = append(s.Forces, &Force{Name: c.Name, Owner: c.Owner, Token: c.Token, From: at(when), To: at(when), Confirmed: true})
}

// forcedUnheard adds a waiter that is granted token 2, forced out before it hears of that, and granted token 4 when it asks again.
// The waiter behind it has token 3.
func (s sketch) forcedUnheard() (behind *Claim, shown *Look) {
	s.Plan.Features = append(s.Plan.Features, tags)
	a, b := s.hold(kindClient, "a", 4, 7, 8), s.hold(kindReplica, "a", 3, 5, 6)
	a.Asked, b.Asked = at(1), at(1)
	shown = &Look{Name: "a", From: at(3), To: at(3), Holders: []Seen{{Owner: a.Owner, Tag: a.tag()}}}
	s.Looks = []*Look{{Name: "a", From: at(2), To: at(2), Waiters: []Seen{{Owner: a.Owner, Tag: a.tag()}, {Owner: b.Owner, Tag: b.tag()}}}, shown}
	s.force(a, 3)
	s.Forces[0].Token = 2
	return b, shown
}

// tryBehindLinger adds a try that waits behind a lingering lock, and is overtaken while its link is bad.
func (s sketch) tryBehindLinger() (holder, try *Claim) {
	holder, try = s.hold(kindReplica, "a", 1, .5, .8), s.hold(kindClient, "a", 3, 5, 6)
	holder.Linger, try.Asked = time.Second, at(1)
	s.hold(kindReplica, "a", 2, 3, 4).Asked = at(2.5)
	s.Looks = []*Look{{Name: "a", From: at(2), To: at(2), Waiters: []Seen{{Owner: try.Owner, Tag: try.tag()}}}}
	s.fault(badLink, 2, 5)
	return holder, try
}

// cluster adds three real replicas that work, and say so, from 0 to 100.
func (s sketch) cluster() (runs []*Run) {
	s.Plan.Replicas = 3
	all := []uint64{1, 2, 3}
	for _, id := range all {
		r := &Run{Name: fmt.Sprint("replica", id), Machine: fmt.Sprint("machine", id), End: at(100),
			Reports: []*Report{{To: at(100), Replica: id, Level: quorumlock.HealthOK, Voters: all, Reachable: all}}}
		for second := range 100 {
			r.Reads = append(r.Reads, at(float64(second)))
		}
		r.FullReads = r.Reads
		s.Runs = append(s.Runs, r)
	}
	return s.Runs
}

// misses has a replica report from one moment to another that the third is unreachable.
func (r *Run) misses(from, to float64) (degraded, after *Report) {
	before := r.Reports[0]
	degraded, after = new(*before), new(*before)
	before.To, degraded.From, degraded.To, after.From = at(from-.5), at(from), at(to), at(to+.5)
	degraded.Level, degraded.Reachable = quorumlock.HealthCritical, []uint64{1, 2}
	r.Reports = append(r.Reports, degraded, after)
	return degraded, after
}

// Each case makes a history that breaks one guarantee, and returns the small change after which it breaks none.
var badHistories = []struct {
	check, name string
	make        func(s sketch) (mend func())
}{
	{"exclusion", "two writers", func(s sketch) func() {
		a, _ := s.hold(kindReplica, "a", 1, 1, 3), s.hold(kindClient, "a", 2, 2, 4)
		return func() { a.Until = at(2) }
	}},
	{"exclusion", "a reader beside a writer", func(s sketch) func() {
		a, b := s.hold(kindReplica, "a", 1, 1, 3), s.hold(kindClient, "a", 2, 2, 4)
		b.Mode = quorumlock.ModeShared
		return func() { a.Downgraded = at(1.5) }
	}},
	{"exclusion", "one slot twice", func(s sketch) func() {
		a, b := s.hold(kindReplica, "pool", 1, 1, 3), s.hold(kindClient, "pool", 2, 2, 4)
		a.Mode, a.Permits, a.Slots = quorumlock.ModeCounted, 2, []int{0, 1}
		b.Mode, b.Permits, b.Slots = quorumlock.ModeCounted, 1, []int{1}
		return func() { b.Slots = []int{2} }
	}},
	{"exclusion", "a force excuses only what follows it", func(s sketch) func() {
		a, _ := s.hold(kindReplica, "a", 1, 1, 3), s.hold(kindClient, "a", 2, 2, 4)
		s.force(a, 2.5)
		return func() { s.force(a, 1.5) }
	}},
	{"exclusion", "a hold outlives its cluster by more than a lease", func(s sketch) func() {
		a, _ := s.hold(kindClient, "a", 1, 1, 20), s.hold(kindReplica, "a", 2, 3, 30)
		s.fault(recreate, 2, 3)
		return func() { a.Until = at(9) }
	}},
	{"exclusion", "a cluster that is founded from Peers waits for former holders", func(s sketch) func() {
		s.hold(kindClient, "a", 1, 1, 9)
		s.hold(kindReplica, "a", 2, 3, 30)
		s.fault(recreate, 2, 3)
		s.Plan.Features = append(s.Plan.Features, byPeers)
		return func() { s.Plan.without(byPeers) }
	}},
	{"tokens grow across a wrong Dir", "the counter goes on where it was", func(s sketch) func() {
		s.fault(wrongDir, 2, 3)
		a := s.hold(kindReplica, "a", 1, 4, 5)
		return func() { a.Token = fencing.Token(s.Start.Add(at(3)).UnixMicro()) }
	}},
	{"exclusion", "a late Release whose caller had gone", func(s sketch) func() {
		late := s.request(s.hold(kindUnnumbered, "a", 1, 1, 2), "Release", 4)
		late.HungUp = at(3.5)
		s.hold(kindUnnumbered, "a", 2, 3, 6)
		s.hold(kindClient, "a", 3, 5, 6)
		return func() { late.HungUp = 0 }
	}},
	{"holder knows first", "the log ends it first", func(s sketch) func() {
		s.Plan.Names, s.LogHolds = []string{"a"}, []*LogHold{{"a", "client", at(1), at(2)}}
		a := s.hold(kindClient, "a", 1, 1, 3)
		return func() { a.Until = at(2) }
	}},
	{"holds are shown", "a look misses a holder", func(s sketch) func() {
		a := s.hold(kindClient, "fast/a", 1, 1, 3)
		s.Looks = []*Look{{Name: a.Name, From: at(2), To: at(2)}}
		return func() { s.Looks[0].To = at(3) }
	}},
	{"forced holder is told", "KeepAlive prolongs it", func(s sketch) func() {
		a := s.hold(kindNumbered, "a", 1, 1, 5)
		s.force(a, 2)
		a.Prolonged = at(3)
		return func() { a.Prolonged = at(1.5) }
	}},
	{"token order", "a token twice", func(s sketch) func() {
		a, b := s.hold(kindReplica, "a", 1, 1, 2), s.hold(kindClient, "a", 1, 3, 4)
		return func() { a.Mode, b.Mode = quorumlock.ModeShared, quorumlock.ModeShared }
	}},
	{"token order", "the token of a released hold again", func(s sketch) func() {
		a, _ := s.hold(kindUnnumbered, "fast/a", 1, 1, 2), s.hold(kindUnnumbered, "fast/a", 1, 3, 4)
		return func() { a.Outcome = dropped }
	}},
	{"token order", "the token of a dropped hold after another holder", func(s sketch) func() {
		a, _ := s.hold(kindUnnumbered, "fast/a", 1, 1, 2), s.hold(kindUnnumbered, "fast/a", 1, 5, 6)
		between := s.hold(kindClient, "fast/a", 2, 3, 4)
		a.Outcome = dropped
		return func() { between.Granted, between.Until = at(7), at(8) }
	}},
	{"token order", "back after a restore", func(s sketch) func() {
		_, b := s.hold(kindReplica, "a", 9, 1, 2), s.hold(kindClient, "a", 5, 20, 21)
		s.fault(restore, 3, 4)
		return func() { b.Token, b.LastToken = 10, 10 }
	}},
	{"tokens follow the clock", "a second ahead", func(s sketch) func() {
		a := s.hold(kindReplica, "a", 2_000_000, 1, 3)
		return func() { a.Granted = at(2) }
	}},
	{"arrival order", "the second is served first", func(s sketch) func() {
		a, b := s.hold(kindNumbered, "a", 2, 5, 6), s.hold(kindClient, "a", 1, 3, 4)
		a.Asked, b.Asked = at(1), at(1)
		s.Looks = []*Look{{Name: "a", From: at(2), To: at(2), Waiters: []Seen{{Owner: a.Owner, Tag: a.tag()}, {Owner: b.Owner, Tag: b.tag()}}}}
		return func() { slices.Reverse(s.Looks[0].Waiters) }
	}},
	{"arrival order", "a wait behind a lingering lock loses its place on a bad link", func(s sketch) func() {
		_, overtaken := s.tryBehindLinger()
		overtaken.Wait = at(10)
		return func() { overtaken.Wait = 0 }
	}},
	{"arrival order", "a try behind an ordinary lock loses its place on a bad link", func(s sketch) func() {
		holder, _ := s.tryBehindLinger()
		holder.Linger = 0
		return func() { holder.Linger = time.Second }
	}},
	{"arrival order", "overtaken before a grant that was forced out", func(s sketch) func() {
		b, _ := s.forcedUnheard()
		b.Token, b.LastToken, b.Granted, b.Until = 1, 1, at(2.2), at(2.4)
		return func() { b.Token, b.LastToken, b.Granted, b.Until = 3, 3, at(5), at(6) }
	}},
	{"arrival order", "the force hit another claim of the owner", func(s sketch) func() {
		_, shown := s.forcedUnheard()
		tag := shown.Holders[0].Tag
		shown.Holders[0].Tag = ""
		return func() { shown.Holders[0].Tag = tag }
	}},
	{"arrival order", "overtaken after it asked again", func(s sketch) func() {
		s.forcedUnheard()
		again := &Look{Name: "a", From: at(4), To: at(4), Waiters: slices.Clone(s.Looks[0].Waiters)}
		s.Looks = append(s.Looks, again)
		return func() { slices.Reverse(again.Waiters) }
	}},
	{"arrival order", "two calls of one client are granted out of order", func(s sketch) func() {
		earlier, later := s.hold(kindClient, "a", 2, 5, 6), s.hold(kindClient, "a", 1, 3, 4)
		earlier.Asked, later.Asked = at(1), at(2)
		return func() { earlier.Asked, later.Asked = later.Asked, earlier.Asked }
	}},
	// The manual allows a call to queue again if its grant was forced out before its process learned of the grant.
	{"arrival order", "a call queues again although the force hit another hold of its process", func(s sketch) func() {
		earlier, later := s.hold(kindClient, "a", 3, 7, 8), s.hold(kindClient, "a", 2, 5, 6)
		earlier.Asked, later.Asked = at(1), at(2)
		s.shows(earlier, 3)
		s.force(earlier, 3)
		s.Forces[0].Token = 1
		s.hold(kindClient, "a", 1, 0.5, 3) // the hold that the operator forced out
		return func() { s.Claims = s.Claims[:2] }
	}},
	{"waits last", "a wait ends early", func(s sketch) func() {
		a := s.hold(kindUnnumbered, "a", 0, 1, 3)
		a.Granted, a.Wait, a.Outcome, a.TimedOut = 0, at(5), refused, true
		return func() { a.Wait = at(2) }
	}},
	{"no loss without a fault", "a client loses a lock to ill replicas", func(s sketch) func() {
		s.hold(kindClient, "a", 1, 1, 9).Outcome = lost
		s.fault(illReplicas, 2, 12)
		return func() { s.fault(outage, 3, 9) }
	}},
	{"no loss without a fault", "a Shutdown loses a slot", func(s sketch) func() {
		s.hold(kindClient, "fast/a", 1, 1, 5).Outcome = lost
		s.end(s.hold(kindReplica, "b", 1, 1, 2), byShutdown)
		s.Faults = []*Fault{{Kind: slotLost, From: at(1), To: at(7), Life: string(kindReplica)}}
		return func() { s.life(kindReplica).Clean = false }
	}},
	{"Shutdown succeeds", "it times out beside a crash", func(s sketch) func() {
		s.Plan.Features = append(s.Plan.Features, shutdowns)
		s.end(s.hold(kindReplica, "a", 1, 1, 2), byShutdown)
		s.life(kindReplica).Clean = false
		s.fault(stopReplica, 1, 2)
		return func() { s.fault(cut, 1, 2) }
	}},
	{"a replica without a quorum says so", "a call waits", func(s sketch) func() {
		r := s.request(s.hold(kindNumbered, "a", 1, 1, 9), "KeepAlive", 3)
		r.Replica, r.Done = "replica", at(5)
		s.fault(illReplicas, 2, 12)
		s.Faults[0].Note = "replica: cut"
		return func() { r.Done = at(4) }
	}},
	{"bounds in time", "LockDelay after Close", func(s sketch) func() {
		a, _ := s.hold(kindReplica, "fast/a", 1, 1, 2), s.hold(kindClient, "fast/a", 2, 4, 5)
		a.LockDelay = at(3)
		s.end(a, byClose)
		return func() { s.end(a, byShutdown) }
	}},
	{"bounds in time", "no LockDelay is shown", func(s sketch) func() {
		a := s.hold(kindReplica, "a", 1, 1, 2)
		a.LockDelay, s.Looks = at(3), []*Look{{Name: "a", From: at(3), To: at(3)}}
		s.end(a, byCrash)
		return func() { s.Looks[0].Delayed = true }
	}},
	{"bounds in time", "MinHold", func(s sketch) func() {
		a, _ := s.hold(kindReplica, "a", 1, 1, 2), s.hold(kindClient, "a", 2, 4, 5)
		a.MinHold, a.Freed = at(5), at(2)
		return func() { a.MinHold = at(3) }
	}},
	// A session that is forced out loses its holds, and a loss ends MinHold. That includes a hold whose release is still in flight.
	{"bounds in time", "a force close ends MinHold only if it overtakes the release", func(s sketch) func() {
		a, _ := s.hold(kindReplica, "a", 1, 1, 2), s.hold(kindClient, "a", 2, 5, 6)
		a.MinHold, a.Freed = at(10), at(2.5)
		s.Forces = []*Force{{Name: "a", Owner: a.Owner, From: at(3), To: at(3), Confirmed: true}}
		return func() { a.Freed = at(4) }
	}},
	{"bounds in time", "MaxHold", func(s sketch) func() {
		a := s.hold(kindReplica, "a", 1, 1, 5)
		a.MaxHold = at(3)
		return func() { a.Until = at(3) }
	}},
	{"quotas", "one hold too many", func(s sketch) func() {
		a, _, _ := s.hold(kindClient, "a", 1, 1, 5), s.hold(kindClient, "b", 1, 2, 5), s.hold(kindClient, "fast/c", 1, 3, 5)
		return func() { a.Until = at(2) }
	}},
	{"cron runs are exclusive", "run twice", func(s sketch) func() {
		j := s.cronJob(20, 40, 40, 60)
		return func() { j.AtLeastOnce = true }
	}},
	{"cron runs are exclusive", "overlap", func(s sketch) func() {
		a := s.cronJob(20, 40, 60).Attempts[0]
		a.Until = at(45)
		return func() { a.Until = at(40) }
	}},
	{"requests run once", "one number twice", func(s sketch) func() {
		j := s.cronJob(20, 40, 60)
		j.requestRun(1, 70)
		second, _ := j.requestRun(1, 75)
		return func() { second.Number = 2 }
	}},
	{"requested runs are exclusive", "overlap", func(s sketch) func() {
		j := s.cronJob(20, 40, 60)
		j.requestRun(1, 70)
		_, second := j.requestRun(2, 70.5)
		return func() { second.From = at(71) }
	}},
	{"requested runs are exclusive", "the token of the scheduled run", func(s sketch) func() {
		_, run := s.cronJob(20, 40, 60).requestRun(1, 70)
		run.Token--
		return func() { run.Token++ }
	}},
	{"successes are not repeated", "a run that has succeeded is made up", func(s sketch) func() {
		request, run := s.cronJob(20, 40, 60).requestRun(1, 70)
		request.Planned, request.IsOffered, run.Planned = at(40), true, at(40)
		return func() { request.MayHaveRun = true }
	}},
	{"requests displace no run", "a brief job skips a run", func(s sketch) func() {
		j := s.cronJob(20, 60)
		j.IsBrief, j.Reports = true, []CronReport{{At: at(60), First: at(40), Last: at(40), IsSkip: true}}
		return func() { j.IsBrief = false }
	}},
	{"keys move on request", "the term goes on", func(s sketch) func() {
		s.Plan.Features, s.Moves = []feature{discovery}, []*Move{{Name: spreadPrefix + "a", From: at(20), To: at(20), IsAccepted: true}}
		term := s.term(kindClient, "a", 1, 30)
		return func() { term.Until = at(21) }
	}},
	{"keys move on request", "the same process takes the key again", func(s sketch) func() {
		s.Plan.Features, s.Moves = []feature{discovery}, []*Move{{Name: spreadPrefix + "a", From: at(20), To: at(20), IsAccepted: true}}
		s.term(kindClient, "a", 1, 21)
		next := s.term(kindClient, "a", 23, 30)
		return func() { next.Life, next.Owner = string(kindReplica), string(kindReplica) }
	}},
	{"cron runs are made up", "skipped without a founding", func(s sketch) func() {
		s.cronJob(20, 40).Reports = []CronReport{{At: at(70), First: at(60), Last: at(60), IsSkip: true}}
		return func() { s.Foundings = []moment{at(55)} }
	}},
	{"cron runs are made up", "a late process skips a run of a known job", func(s sketch) func() {
		j := s.cronJob(20, 40)
		s.Foundings = []moment{at(5)}
		j.Reports = []CronReport{{Began: at(65), At: at(70), First: at(60), Last: at(60), IsSkip: true}}
		return func() { s.Foundings = []moment{at(45)} }
	}},
	{"cron runs are made up", "not repeated", func(s sketch) func() {
		j := s.cronJob(20, 40)
		j.AtLeastOnce, j.Reports = true, []CronReport{{At: at(70), First: at(60), Last: at(60)}}
		return func() { j.AtLeastOnce = false }
	}},
	{"cron calls keep planning", "a process drops out", func(s sketch) func() {
		j := s.cronJob(20, 40, 60)
		j.Stuck = []string{string(kindClient)}
		return func() { j.Stuck = nil }
	}},
	{"cron limits hold", "too many attempts", func(s sketch) func() {
		j := s.cronJob(20, 40, 40, 60)
		j.AtLeastOnce, j.MaxAttempts = true, 1
		return func() { j.MaxAttempts = 2 }
	}},
	{"cron limits hold", "after the deadline", func(s sketch) func() {
		j := s.cronJob(20, 40, 60)
		j.MaxAttempts, j.Attempts[0].Late = 1, time.Second
		return func() { j.Deadline = time.Second }
	}},
	{"cron limits hold", "later than a slow lease clock explains", func(s sketch) func() {
		j := s.cronJob(20, 40, 60)
		s.Plan.Features = append(s.Plan.Features, clockRates)
		s.Polls = []*Poll{{From: at(1), To: at(40)}}
		j.MaxAttempts = 1
		j.Attempts[2].Late = time.Second
		return func() { s.Polls[0].To = at(20) }
	}},
	{"cron shutdowns are no deaths", "the next holder finds no outcome", func(s sketch) func() {
		j := s.cronJob(20, 40, 60)
		stopped := s.life(kindReplica)
		stopped.Clean = true
		j.AtLeastOnce = true
		j.Reports = []CronReport{
			{Life: stopped.Name, At: at(40), First: at(40), Last: at(40), Attempt: 1, IsShutdown: true},
			{Life: string(kindClient), At: at(41), First: at(40), Last: at(40), Attempt: 1, IsDeath: true},
		}
		return func() { stopped.Clean = false }
	}},
	{"cron skips are not called unknown", "by a process that ran the job", func(s sketch) func() {
		j := s.cronJob(20, 60)
		j.Reports = []CronReport{{Life: string(kindClient), At: at(60), First: at(40), Last: at(40), IsSkip: true, IsUnknown: true}}
		return func() { j.Reports[0].IsUnknown = false }
	}},
	{"cron misses are reported", "a silent gap", func(s sketch) func() {
		j := s.cronJob(20, 60)
		return func() { j.Reports = []CronReport{{At: at(60), First: at(40), Last: at(40), IsSkip: true}} }
	}},
	{"ticks", "claimed twice", func(s sketch) func() {
		s.Ticks = []Tick{{Tick: 1}, {Tick: 1}}
		return func() { s.Ticks[1].Tick = 2 }
	}},
	{"graceful changes cost no lock", "lost in a rolling update", func(s sketch) func() {
		s.Plan.Features = []feature{discovery}
		s.hold(kindClient, "a", 1, 1, 5).Outcome = lost
		s.fault(rollingUpdate, 2, 6)
		return func() { s.fault(crashSome, 2, 3) }
	}},
	{"graceful changes cost no lock", "lost to a failing list beside another instance", func(s sketch) func() {
		other := s.loseHoldWithoutList()
		other.Ended = 0
		return func() { other.Ended = at(30) }
	}},
	{"graceful changes cost no lock", "lost to a failing list after a goodbye", func(s sketch) func() {
		other := s.loseHoldWithoutList()
		other.Clean = true
		return func() { other.Clean = false }
	}},
	{"graceful changes cost no lock", "lost to a failing list that lacks the dead pod", func(s sketch) func() {
		s.loseHoldWithoutList().Ended = at(10)
		return func() { s.Faults = append(s.Faults, &Fault{Kind: deadListed, From: at(10), To: at(30), Note: "other"}) }
	}},
	{"graceful changes cost no lock", "lost to a list that fails briefly", func(s sketch) func() {
		s.loseHoldWithoutList()
		s.Faults[0].From = at(29)
		return func() { s.Faults[0].From = at(20) }
	}},
	{"graceful changes cost no lock", "lost while the list of another pod fails", func(s sketch) func() {
		s.loseHoldWithoutList()
		s.Faults[0].Pods = []string{"other"}
		return func() { s.Faults[0].Pods = []string{"last"} }
	}},
	{"graceful changes cost no lock", "lost long after a crash", func(s sketch) func() {
		s.Plan.Features, s.Polls = []feature{discovery}, []*Poll{{From: at(10), To: at(40)}}
		s.hold(kindClient, "a", 1, 1, 30).Outcome = lost
		s.fault(crashSome, 2, 3)
		return func() { s.Polls[0].From = at(25) }
	}},
	{"exclusion", "two clusters long after a wrong list", func(s sketch) func() {
		s.Plan.Features, s.Polls = []feature{discovery}, []*Poll{{From: at(10), To: at(40)}}
		s.hold(kindClient, "a", 1, 25, 30)
		s.hold(kindReplica, "a", 2, 26, 30)
		s.fault(misledFounding, 2, 3)
		return func() { s.Polls[0].From = at(30) }
	}},
	{"promises to survivors", "granted within the Remaining of a lost hold", func(s sketch) func() {
		s.Plan.Features, s.Lives = []feature{discovery}, append(s.Lives, &Life{Name: string(kindInstance), Kind: kindInstance})
		a, _ := s.hold(kindInstance, "a", 1, 1, 5), s.hold(kindClient, "a", 2, 20, 30)
		a.Outcome, a.Promised = lost, at(50)
		s.fault(crashVoters, 2, 3)
		return func() { a.Promised = at(20) }
	}},
	{"promises to survivors", "a founding ends the MinHold of an unconfirmed release", func(s sketch) func() {
		s.Plan.Features, s.Lives = []feature{discovery}, append(s.Lives, &Life{Name: string(kindInstance), Kind: kindInstance})
		a, _ := s.hold(kindInstance, "a", 1, 1, 5), s.hold(kindClient, "a", 2, 20, 30)
		a.MinHold, a.Freed, s.Foundings = at(50), 0, []moment{at(10)}
		s.fault(crashVoters, 2, 3)
		return func() { s.Foundings = nil }
	}},
	{"pauses are short", "the next term is late", func(s sketch) func() {
		s.Plan.Features, s.Goals = []feature{discovery}, []*Goal{{What: singletonRuns, From: at(2), To: at(6), Limit: at(3)}}
		_, b := s.hold(kindClient, singletonName, 1, 1, 5), s.hold(kindClient, singletonName, 2, 8, 30)
		b.Granted = at(8.1)
		return func() { b.Granted = at(8) }
	}},
	{"pauses are short", "no term follows", func(s sketch) func() {
		s.Plan.Features, s.Goals = []feature{discovery}, []*Goal{{What: singletonRuns, From: at(2), To: at(6), Limit: at(3)}}
		a := s.hold(kindClient, singletonName, 1, 1, 5)
		return func() { a.Until = at(6) }
	}},
	{"runs are not skipped", "nobody wins", func(s sketch) func() {
		s.Plan.Features, s.Goals = []feature{discovery}, []*Goal{{What: runsAreClaimed, From: at(1.5), To: at(5), Limit: at(3)}}
		s.RunCalls = []RunCall{{Life: string(kindClient), Planned: at(2), From: at(2), To: at(3), Err: "closed"}}
		return func() { s.life(kindClient).Ended = at(3) }
	}},
	{"runs are not skipped", "too late", func(s sketch) func() {
		s.Plan.Features, s.Goals = []feature{discovery}, []*Goal{{What: runsAreClaimed, From: at(1.5), To: at(5), Limit: at(3)}}
		s.RunCalls = []RunCall{{Life: string(kindClient), Planned: at(2), From: at(2), To: at(5.1)}}
		return func() { s.RunCalls[0].To = at(5) }
	}},
	{"good pods keep their locks", "a bad version costs a fast lock", func(s sketch) func() {
		s.Plan.Features, s.Goals = []feature{discovery}, []*Goal{{What: fastLocksAreKept, From: at(2), To: at(6), Processes: []string{string(kindClient)}}}
		s.hold(kindClient, "fast/a", 1, 1, 5).Outcome = lost
		s.fault(crashes, 2, 6)
		return func() { s.Goals[0].What = strictLocksAreKept }
	}},
	{"instances recover", "no cluster after a crash", func(s sketch) func() {
		s.Plan.Features, s.Polls = []feature{discovery}, []*Poll{{From: at(2), To: at(70), Problem: "no leader"}}
		s.fault(crashAll, 2, 3)
		return func() { s.fault(badList, 30, 31) }
	}},
	{"instances recover", "a bootstrap waits for a pod that left long ago", func(s sketch) func() {
		s.Plan.Features, s.Drops, s.Foundings = []feature{discovery}, []moment{at(10)}, []moment{at(170)}
		s.Polls = []*Poll{{From: at(1), To: at(99)}, {From: at(100), To: at(180), Problem: "no leader"}}
		s.fault(crashVoters, 100, 101)
		return func() { s.Drops[0] = at(101) }
	}},
	{"a healthy majority locks", "no bootstrap while a pod in a crash loop runs", func(s sketch) func() {
		s.fault(crashLoop, 1, 200)
		s.trials(2, 100, false, "no quorum")
		s.trials(100, 120, true, "no quorum")
		s.trials(120, 160, false, "no quorum")
		return func() { s.Trials[54].AllRespond = false }
	}},
	{"a healthy majority locks", "the locks end with the next crash", func(s sketch) func() {
		s.fault(crashLoop, 1, 200)
		s.trials(90, 100, true, "")
		s.trials(100, 120, false, "no quorum")
		return func() { s.fault(reboot, 99, 100) }
	}},
	{"health admits missing voters", "ok with one voter beside a failed disk", func(s sketch) func() {
		s.Plan.Features, s.Shortfalls = []feature{discovery}, []*Poll{{From: at(10), To: at(80), Problem: "one voter"}}
		s.fault(lastingDiskFailure, 2, 200)
		return func() { s.Shortfalls[0].To = at(60) }
	}},
	{"freed in time", "not within the TTL", func(s sketch) func() {
		a := s.hold(kindClient, "a", 1, 1, 2)
		s.end(a, byCrash)
		s.shows(a, 12.5)
		return func() { s.fault(newLeader, 5, 5) }
	}},
	{"freed in time", "not at once after a restart", func(s sketch) func() {
		a := s.hold(kindReplica, "fast/a", 1, 1, 2)
		s.end(a, byCrash)
		s.Lives = append(s.Lives, &Life{Name: "next", Process: a.Life, Kind: kindReplica, Begun: at(3), Ready: at(3)})
		s.shows(a, 5)
		return func() { s.Lives[len(s.Lives)-1].Ready = at(5) }
	}},
	{"freed in time", "not at once after CloseSession", func(s sketch) func() {
		a := s.hold(kindNumbered, "fast/a", 1, 1, 2)
		s.request(a, "Acquire", 1)
		s.end(a, byShutdown)
		s.shows(a, 3)
		return func() { s.life(kindNumbered).Clean = false }
	}},
	{"freed in time", "a fast lock outlives its lease", func(s sketch) func() {
		a := s.hold(kindNumbered, "fast/a", 1, 1, 2)
		s.request(a, "Acquire", 1)
		s.shows(a, 7)
		return func() { s.request(a, "Acquire", 3) }
	}},
	{"freed in time", "a released lock is back", func(s sketch) func() {
		a := s.hold(kindUnnumbered, "a", 1, 1, 2)
		a.Freed = at(2)
		s.request(a, "Acquire", 1)
		s.shows(a, 4)
		return func() { s.request(a, "Acquire", 3) }
	}},
	{"freed in time", "a repeat takes a fast lock again after the next claim", func(s sketch) func() {
		a, b := s.hold(kindUnnumbered, "fast/a", 1, 1, 2), s.hold(kindUnnumbered, "fast/a", 2, 4, 5)
		a.Freed, b.Freed = at(3), at(5)
		repeat := s.request(a, "Acquire", 1.5)
		repeat.Done, repeat.Answer = at(6), `{"granted":true}`
		s.shows(a, 7)
		return func() { s.fault(slotLost, 1, 2) }
	}},
	{"freed in time", "a cancelled wait stays", func(s sketch) func() {
		a := s.hold(kindClient, "a", 0, 1, 2)
		a.Granted, a.Outcome = 0, refused
		s.shows(a, 20)
		return func() { s.fault(cut, 1, 19) }
	}},
	{"no refusal without a holder", "refused by nobody", func(s sketch) func() {
		a, b := s.hold(kindReplica, "a", 1, 1, 2), s.hold(kindClient, "a", 0, 3, 3)
		a.Freed, b.Granted, b.Outcome, b.Busy = at(2), 0, refused, true
		return func() { a.Freed = at(3) }
	}},
	{"no loss without a fault", "a new leader is none", func(s sketch) func() {
		s.hold(kindClient, "a", 1, 1, 5).Outcome = lost
		s.fault(newLeader, 3, 3)
		return func() { s.fault(cut, 3, 4) }
	}},
	{"no loss without a fault", "a grant leaves the handler with too short a lease", func(s sketch) func() {
		a := s.hold(kindUnnumbered, "a", 1, 50, 52)
		a.Asked, a.Prolonged, a.Outcome = at(1), at(1), lapsed
		r := s.request(a, "Acquire", 1)
		r.Done = at(49.5)
		return func() { r.Done = at(48.5) }
	}},
	{"no loss without a fault", "a late grant leaves time for a KeepAlive", func(s sketch) func() {
		a := s.hold(kindUnnumbered, "a", 1, 49, 52)
		a.Asked, a.Prolonged, a.Outcome = at(1), at(1), lapsed
		s.request(a, "Acquire", 1).Done = at(48.5)
		return func() { a.Granted = at(50) }
	}},
	{"no loss without a fault", "a force on another resumed set", func(s sketch) func() {
		a, b := s.hold(kindIdentity, "a", 1, 1, 5), s.hold(kindIdentity, "b", 1, 1, 5)
		for _, c := range s.Claims {
			c.Set, c.Resumed, c.First, c.Outcome = true, true, c.ID, lost
		}
		s.force(b, 5)
		return func() { b.First = a.ID }
	}},
	{"keys are balanced", "two more keys", func(s sketch) func() {
		last := s.tallies(2, 62, 5, 3)
		return func() { last.Shares[0].Keys = 4 }
	}},
	{"keys are balanced", "a key does not run", func(s sketch) func() {
		last := s.tallies(2, 62, 3, 3)
		last.Missing = []string{"a"}
		return func() { last.Missing = nil }
	}},
	{"keys are balanced", "a key waits after one death", func(s sketch) func() {
		s.tallies(2, 62, 3, 3).Missing = []string{"a"}
		s.dieWith("a", 1)
		return func() { s.dieWith("a", 3) }
	}},
	{"keys are balanced", "a key waits too long after two deaths", func(s sketch) func() {
		s.tallies(2, 108, 3, 3).Missing = []string{"a"}
		s.dieWith("a", 1, 3)
		return func() { s.dieWith("a", 5) }
	}},
	{"keys are balanced", "a key waits although it has outlasted its trial", func(s sketch) func() {
		s.tallies(2, 100, 3, 3).Missing = []string{"a"}
		s.dieWith("a", 1, 3)
		last := s.term(kindClient, "a", 5, 75)
		return func() { last.Until = at(74) }
	}},
	{"keys are balanced", "a key with one death delays the balance", func(s sketch) func() {
		s.tallies(2, 62, 5, 2)
		s.dieWith("a", 1, 3)
		s.term(kindReplica, "a", 30, 200)
		s.Claims[0].Outcome = released
		return func() { s.Claims[0].Outcome = withLife }
	}},
	{"keys are balanced", "a key delays the balance after its trial", func(s sketch) func() {
		s.tallies(2, 126, 5, 2)
		s.dieWith("a", 1, 3)
		last := s.term(kindReplica, "a", 30, 200)
		return func() { last.Granted = at(32) }
	}},
	{"keys are balanced", "a removed key runs", func(s sketch) func() {
		last := s.tallies(2, 100, 3, 3)
		last.Unlisted, last.ListedAt = []string{"a"}, at(65)
		return func() { last.ListedAt = at(66) }
	}},
	{"keys are balanced", "a minute after a fault", func(s sketch) func() {
		s.fault(cut, 1, 20)
		s.tallies(2, 80, 6, 0)
		return func() { s.Faults[0].To = at(21) }
	}},
	{"keys are balanced", "a minute after a pod has joined", func(s sketch) func() {
		s.tallies(2, 80, 6, 0)
		s.Tallies[8].Shares = s.Tallies[8].Shares[:1]
		return func() { s.Tallies[9].Shares = s.Tallies[9].Shares[:1] }
	}},
	{"keys are balanced", "a minute after a pod was not ready", func(s sketch) func() {
		s.tallies(2, 80, 6, 0)
		s.Tallies[9].Shares[1].IsReady = false
		return func() { s.Tallies[10].Shares[1].IsReady = false }
	}},
	{"keys are balanced", "a minute after a lock was refused", func(s sketch) func() {
		s.trials(18, 19, true, "no quorum")
		s.tallies(2, 80, 6, 0)
		return func() { s.Trials[0].To = at(21) }
	}},
	{"keys are balanced", "an ill pod excuses only its own share", func(s sketch) func() {
		s.fault(lastingFreeze, 1, 200)
		s.Faults[0].Note = string(kindClient)
		last := s.tallies(2, 62, 6, 0)
		last.Shares[1].IsReady, last.Missing = false, []string{"a"}
		return func() { last.Missing = nil }
	}},
	{"keys are balanced", "a pod with loads is above the ceiling", func(s sketch) func() {
		last := s.loadedTallies(62, [3]float64{10, 10, 10})
		last.Shares[0].Keys = 2*numLoadedKeys/3 + 1
		return func() { last.Shares[0].Keys-- }
	}},
	{"keys are balanced", "a key with a load pauses for longer than a move", func(s sketch) func() {
		s.loadedTallies(62, [3]float64{10, 10, 10})
		recent := s.Tallies[len(s.Tallies)-4:]
		for i := range recent {
			recent[i].Missing = []string{"a"}
		}
		return func() { recent[0].Missing = nil }
	}},
	{"loads are balanced", "a pod has too much for the average", func(s sketch) func() {
		last := s.loadedTallies(182, [3]float64{121, 90, 89})
		return func() { last.Shares[0].Load = 119 }
	}},
	{"loads are balanced", "a pod has too much for its heavy key", func(s sketch) func() {
		last := s.loadedTallies(182, [3]float64{121, 10, 10})
		last.HeaviestKey = 100
		return func() { last.HeaviestKey = 101 }
	}},
	{"loads are balanced", "three minutes after a change of the loads", func(s sketch) func() {
		last := s.loadedTallies(200, [3]float64{10, 10, 10})
		last.Shares[0].Load, last.LoadedAt = 20, at(20)
		return func() { last.LoadedAt = at(21) }
	}},
	{"loads are balanced", "three minutes after a fault", func(s sketch) func() {
		s.fault(cut, 1, 20)
		s.loadedTallies(200, [3]float64{20, 5, 5})
		return func() { s.Faults[0].To = at(21) }
	}},
	{"keys pause briefly", "the next term is late", func(s sketch) func() {
		s.keyGoal(&Goal{What: keysWork, Limit: at(5)})
		_, b := s.term(kindClient, "a", 1, 20), s.term(kindReplica, "a", 25.1, 100)
		return func() { b.Granted = at(25) }
	}},
	{"keys pause briefly", "a failed term is no work", func(s sketch) func() {
		s.keyGoal(&Goal{What: keysWork, Limit: at(5)})
		_, b := s.term(kindClient, "a", 1, 20), s.term(kindClient, "a", 21, 100)
		b.Failed = true
		return func() { b.Failed = false }
	}},
	{"pods have few keys", "one key too many", func(s sketch) func() {
		s.keyGoal(&Goal{What: keysAreFew, Keys: 2})
		a, _, _ := s.term(kindClient, "a", 1, 40), s.term(kindClient, "b", 20, 40), s.term(kindClient, "c", 30, 40)
		return func() { a.Until = at(29) }
	}},
	{"keys do not move", "a failing key moves", func(s sketch) func() {
		s.keyGoal(&Goal{What: keysStay})
		_, b := s.term(kindClient, "a", 1, 20), s.term(kindReplica, "a", 25, 100)
		return func() { b.Life = string(kindClient) }
	}},
	{"harmless keys keep running", "the only one pauses for over a tenth of the time", func(s sketch) func() {
		s.containDeadlyKey()
		_, b := s.term(kindClient, "a", 1, 20), s.term(kindReplica, "a", 30, 100)
		return func() { b.Granted = at(28) }
	}},
	{"a deadly key backs off", "it starts once more", func(s sketch) func() {
		s.containDeadlyKey()
		for i := range maxDeadlyStarts + 1 {
			s.term(kindClient, deadlyTenant, float64(20+2*i), float64(21+2*i))
		}
		return func() { s.Claims = s.Claims[:maxDeadlyStarts] }
	}},
	{"a deadly key is named", "another key is named", func(s sketch) func() {
		named := s.containDeadlyKey()
		named[0] = "a"
		return func() { named[0] = deadlyTenant }
	}},
	{"progress", "a probe is refused", func(s sketch) func() {
		a := s.hold(kindClient, "a", 1, 1, 2)
		a.Probe, a.Granted = true, 0
		return func() { a.Granted = at(1) }
	}},
	{"strangers do no harm", "a replica stops", func(s sketch) func() {
		r := s.cluster()[0]
		_, after := r.misses(10, 11)
		after.Stopped = "its directory is out of date"
		return func() { after.Stopped = "" }
	}},
	{"strangers do no harm", "a replaced replica records a stranger", func(s sketch) func() {
		s.cluster()
		report := &Report{Level: quorumlock.HealthFailed, Stopped: "it was removed", Foreign: "it has a storage of cluster 1 on record"}
		s.Runs = append(s.Runs, &Run{Name: "old disk", Replaced: true, End: never, Reports: []*Report{report}})
		return func() { report.Foreign = "" }
	}},
	{"recovery", "a voter drops out without a fault", func(s sketch) func() {
		degraded, after := s.cluster()[0].misses(50, 70)
		return func() { degraded.To, after.From = at(55), at(55.5) }
	}},
	{"recovery", "a voter stays out after a partition", func(s sketch) func() {
		s.fault(cut, 40, 50)
		degraded, after := s.cluster()[0].misses(42, 85)
		return func() { degraded.To, after.From = at(75), at(75.5) }
	}},
	{"truthful status", "ok without reads in one group", func(s sketch) func() {
		r := s.cluster()[0]
		r.FullReads = slices.Concat(r.Reads[:40], r.Reads[50:])
		return func() { r.FullReads = slices.Concat(r.Reads[:40], r.Reads[47:]) }
	}},
	{"truthful status", "reachable without reads", func(s sketch) func() {
		runs := s.cluster()
		runs[2].Reads = slices.Concat(runs[2].Reads[:40], runs[2].Reads[60:])
		s.fault(congestion, 39, 60)
		runs[2].misses(45, 60)
		runs[1].misses(45, 60)
		return func() { runs[0].misses(45, 60) }
	}},
	{"no overload", "ErrBusy during a fault", func(s sketch) func() {
		s.fault(cut, 1, 5)
		s.Calls = []APICall{{Life: string(kindClient), From: at(2), To: at(2), Overload: true}}
		return func() { s.Calls[0].Overload = false }
	}},
	{"no overload", "ErrBusy long after a starvation", func(s sketch) func() {
		s.fault(starve, 1, 5)
		s.Calls = []APICall{{Life: string(kindClient), From: at(7.1), To: at(8), Overload: true}}
		return func() { s.Calls[0].From = at(6.9) }
	}},
	{"no false outage", "ErrNoQuorum after the settling time", func(s sketch) func() {
		s.fault(cut, 1, 5)
		s.Calls = []APICall{{Life: string(kindClient), From: at(7.1), To: at(8), NoQuorum: true}}
		return func() { s.Calls[0].From = at(6.9) }
	}},
	{"no false outage", "groups disagree on a client for longer than its TTL", func(s sketch) func() {
		s.fault(cut, 1, 5)
		from := at(7.1) + s.Plan.longestTTL()
		s.Calls = []APICall{{Life: string(kindClient), From: from, To: from, NoQuorum: true, Err: "expired in one Raft group"}}
		return func() { s.Calls[0].From -= at(.2) }
	}},
	{"no false outage", "ErrNoQuorum that repeats no earlier loss", func(s sketch) func() {
		s.fault(cut, 1, 5)
		c := s.hold(kindClient, "a", 1, 1, 4)
		c.Outcome, c.Err = lost, "lost token 1"
		s.Calls = []APICall{{Life: string(kindClient), From: at(7.1), To: at(8), NoQuorum: true, Err: "lost token 2"}}
		return func() { s.Calls[0].Err = c.Err }
	}},
	{"no false outage", "ErrNoQuorum among healthy instances", func(s sketch) func() {
		s.Plan.Features, s.Polls = []feature{discovery}, []*Poll{{From: at(5), To: at(9)}}
		s.Calls = []APICall{{Life: string(kindClient), From: at(7.1), To: at(8), NoQuorum: true}}
		return func() { s.Polls[0].From = at(6) }
	}},
	{"no loss without a fault", "an idle hold beside an ill follower", func(s sketch) func() {
		c := s.hold(kindClient, "fast/a", 1, 1, 8)
		c.Idle, c.Outcome = true, lost
		s.fault(illReplicas, 4, 20)
		return func() { s.fault(slotLost, 4, 14) }
	}},
	{"surprise", "an unexpected error", func(s sketch) func() {
		s.Surprises = []string{"taken over"}
		return func() { s.Surprises = nil }
	}},
}

func TestChecksBite(t *testing.T) {
	tested := make(map[string]bool)
	for _, c := range badHistories {
		tested[c.check] = true
		t.Run(c.check+": "+c.name, func(t *testing.T) {
			s := newSketch()
			mend := c.make(s)
			found := check(s.History)
			require.Len(t, found, 1)
			require.Equal(t, c.check, found[0].check, found[0].text)
			mend()
			require.Empty(t, check(s.History))
		})
	}
	for _, c := range slices.Concat(checks, instanceChecks) {
		require.True(t, tested[c.name], "no bad history for %q", c.name)
	}
}

func TestSavedHistoryIsComplete(t *testing.T) {
	h := play(t, newPlan(3))
	path, err := h.save(t.TempDir())
	require.NoError(t, err)
	loaded, err := loadHistory(path)
	require.NoError(t, err)
	require.NotEmpty(t, loaded.Claims)
	require.JSONEq(t, asJSON(t, h), asJSON(t, loaded))
	require.Equal(t, check(h), check(loaded))
}
