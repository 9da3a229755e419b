package admission

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const ms = time.Millisecond

// A client feeds a policy whose election timeout is a second.
type client struct {
	Policy
	Observation
	reportsStarvation, reportsCrowd bool // what the next acknowledgment says
}

func newClient() *client {
	return &client{Policy: NewPolicy(time.Second, time.Hour), Observation: Observation{Now: time.Hour}}
}

// A step is something that happens to a client.
type step func(*client)

func starvedReplica(c *client) { c.reportsStarvation = true }
func healthyReplica(c *client) { c.reportsStarvation = false }
func crowd(c *client)          { c.reportsCrowd = true }
func queuedBatch(c *client)    { c.BatchHasQueued = true }
func newLink(c *client)        { c.RecordWelcome(c.reportsStarvation) }

func ownDelay(d time.Duration) step { return func(c *client) { c.SchedulingDelay = d } }
func wait(d time.Duration) step     { return func(c *client) { c.Now += d } }
func renewed(d time.Duration) step  { return func(c *client) { c.renew(Renewal{Took: d}) } }

// unanswered sends a renewal, and waits.
func unanswered(d time.Duration) step {
	return func(c *client) {
		c.RenewalDueAt = c.Now
		c.Now += d
	}
}

func noJitter(d time.Duration) time.Duration { return d }

func (c *client) renew(r Renewal) Release {
	c.RenewalDueAt = 0
	c.RecordReplicaLoad(c.Now, c.reportsStarvation, c.reportsCrowd)
	release := c.RecordRenewal(c.Observation, r, noJitter)
	c.BatchHasQueued = false
	return release
}

func after(steps []step) *client {
	c := newClient()
	for _, s := range steps {
		s(c)
	}
	return c
}

func TestWhatCountsAsAnOverload(t *testing.T) {
	heldBack := func(c *client) { c.renew(Renewal{Took: time.Second, HeldBack: 900 * ms}) }
	slowBatch := func(c *client) { c.renew(Renewal{Took: ms, LongestQueueing: time.Second}) }
	for _, tt := range []struct {
		name  string
		steps []step
		want  bool
	}{
		{"a late renewal alone", []step{renewed(ms), renewed(5 * time.Second), unanswered(5 * time.Second)}, false},
		{"a lack of CPU alone", []step{ownDelay(20 * ms), starvedReplica, renewed(250 * ms), unanswered(250 * ms)}, false},
		{"late, and this process is starved", []step{ownDelay(20 * ms), renewed(251 * ms)}, true},
		{"late, and the replica is starved", []step{starvedReplica, renewed(251 * ms)}, true},
		{"late, and a batch has queued", []step{queuedBatch, unanswered(251 * ms)}, true},
		{"late, and the welcome was from a starved replica", []step{starvedReplica, newLink, unanswered(251 * ms)}, true},
		{"the replica has held the renewal back", []step{starvedReplica, heldBack}, false},
		{"a starved replica holds little back in an overload", []step{starvedReplica, renewed(time.Second), heldBack}, true},
		{"only the owner of a slot is slow", []step{queuedBatch, slowBatch}, true},
		{"the next renewal is on time", []step{starvedReplica, renewed(time.Second), renewed(ms)}, false},

		{"a batch has queued lately", []step{queuedBatch, renewed(ms), wait(3999 * ms), renewed(time.Second)}, true},
		{"a batch has queued long ago", []step{queuedBatch, renewed(ms), wait(4 * time.Second), renewed(time.Second)}, false},
		{"the replica was starved lately", []step{starvedReplica, renewed(ms), healthyReplica, wait(time.Second), renewed(time.Second)}, true},

		{"the path is long", []step{renewed(400 * ms), ownDelay(20 * ms), renewed(650 * ms)}, false},
		{"late for a long path", []step{renewed(400 * ms), ownDelay(20 * ms), renewed(651 * ms)}, true},
		{"a new link has another path", []step{renewed(400 * ms), newLink, ownDelay(20 * ms), renewed(400 * ms)}, true},
		{"a queue does not count as the path", []step{ownDelay(20 * ms), renewed(400 * ms), renewed(400 * ms)}, true},

		{"a starved replica in a crowd halves the allowance", []step{crowd, starvedReplica, renewed(126 * ms)}, true},
		{"a crowd alone does not", []step{crowd, queuedBatch, renewed(126 * ms)}, false},
		{"a lucky renewal of a starved process in a crowd", []step{crowd, ownDelay(63 * ms), renewed(ms)}, true},
		{"a lucky renewal of a starved process", []step{ownDelay(63 * ms), renewed(ms)}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := after(tt.steps)
			require.Equal(t, tt.want, c.IsOverloaded(c.Observation))
		})
	}
}

func TestWhatARenewalReleases(t *testing.T) {
	overrun := []step{renewed(0), crowd, starvedReplica}
	for _, tt := range []struct {
		name  string
		steps []step
		took  time.Duration
		want  Release
		rest  time.Duration
	}{
		{"on time", []step{crowd, queuedBatch}, 250 * ms, ReleaseAll, 0},
		{"late in an election", []step{renewed(ms), crowd}, 2 * time.Second, ReleaseAll, 0},
		{"late among few clients", []step{starvedReplica}, 2 * time.Second, ReleaseAcquires, 0},
		{"late in a crowd", []step{crowd, queuedBatch}, 500 * ms, ReleaseAcquires, 500 * ms},
		{"twice as late", []step{crowd, queuedBatch}, 750 * ms, ReleaseAcquires, 2 * time.Second},
		{"very late", []step{crowd, queuedBatch}, time.Minute, ReleaseAcquires, 10 * time.Second},
		{"a starved process in a crowd", []step{crowd, ownDelay(250 * ms)}, ms, ReleaseAcquires, 4500 * ms},

		{"faster during a rest", []step{crowd, queuedBatch, renewed(750 * ms)}, 500 * ms, ReleaseNothing, 500 * ms},
		{"slower during a rest", []step{crowd, queuedBatch, renewed(500 * ms)}, 750 * ms, ReleaseNothing, 500 * ms},
		{"on time during a rest", []step{crowd, queuedBatch, renewed(750 * ms)}, ms, ReleaseAll, 0},
		{"late after a rest", []step{crowd, queuedBatch, renewed(500 * ms), wait(500 * ms)}, 500 * ms, ReleaseAcquires, 500 * ms},

		{"late at a starved replica", overrun, 375 * ms, ReleaseAcquires, 2 * time.Second},
		{"others await their renewals", overrun, 1125 * ms, ReleaseNothing, 10 * time.Second},
		{"others await their renewals at the start", []step{crowd, starvedReplica}, 1125 * ms, ReleaseNothing, 10 * time.Second},
		{"the acquires have waited for long", append(overrun, wait(10*time.Second)), 1125 * ms, ReleaseAcquires, 10 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := after(tt.steps)
			require.Equal(t, tt.want, c.renew(Renewal{Took: tt.took}))
			require.Equal(t, tt.rest, c.RestLeft(c.Now).Round(ms))
		})
	}
}

func TestWhatMustWait(t *testing.T) {
	type decisions struct{ acquires, handshake, batchCopy, renewalCopy bool }
	for _, tt := range []struct {
		name       string
		steps      []step
		isPingSlow bool
		want       decisions
	}{
		{"an election", []step{unanswered(time.Second)}, false, decisions{}},
		{"a renewal is late", []step{queuedBatch, unanswered(time.Second)}, false, decisions{true, true, true, true}},
		{"a rest", []step{crowd, queuedBatch, renewed(time.Second)}, false, decisions{true, true, true, true}},
		{"the late renewal has arrived", []step{queuedBatch, renewed(time.Second)}, false, decisions{batchCopy: true, renewalCopy: true}},
		{"a slow ping", nil, true, decisions{batchCopy: true}},
		{"a slow ping and a late renewal", []step{unanswered(time.Second)}, true, decisions{acquires: true, batchCopy: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := after(tt.steps)
			isPingSlow := func() bool { return tt.isPingSlow }
			require.Equal(t, tt.want, decisions{
				acquires:    c.AcquiresMustWait(c.Observation, isPingSlow),
				handshake:   c.HandshakeMustWait(c.Observation, func() bool { return true }),
				batchCopy:   c.BatchPatience(c.Observation, isPingSlow) == 4*time.Second,
				renewalCopy: c.RenewalPatience(c.Observation, 10*time.Second) == 2*time.Second,
			})
		})
	}
}

func TestRestHasJitter(t *testing.T) {
	c := after([]step{crowd, queuedBatch, renewed(ms)})
	c.RecordRenewal(c.Observation, Renewal{Took: 750 * ms}, func(d time.Duration) time.Duration { return d / 2 })
	require.Equal(t, time.Second, c.RestLeft(c.Now))
}

func TestHandshakeWaitsForAReconnectOnlyAfterAnOverload(t *testing.T) {
	isInContact := func() bool { return false }
	c := after([]step{renewed(ms)})
	require.False(t, c.HandshakeMustWait(c.Observation, isInContact))
	c = after([]step{queuedBatch, renewed(time.Second), renewed(ms)})
	require.True(t, c.HandshakeMustWait(c.Observation, isInContact))
}

func TestAcquireOfAHealthyClientSendsNoPing(t *testing.T) {
	c := after([]step{renewed(ms), unanswered(ms)})
	require.False(t, c.AcquiresMustWait(c.Observation, func() bool {
		t.Error("the policy has asked for a ping")
		return true
	}))
}

func TestCautionOutlastsAnOverload(t *testing.T) {
	const usual, roundTrip = 3 * time.Second, 10 * ms
	for _, tt := range []struct {
		since         time.Duration
		takesTurns    bool
		headStart     time.Duration
		wasOverloaded bool
	}{
		{3999 * ms, true, usual / 2, true},
		{4 * time.Second, false, roundTrip, true},
		{9999 * ms, false, roundTrip, true},
		{10 * time.Second, false, roundTrip, false},
	} {
		t.Run(tt.since.String(), func(t *testing.T) {
			c := after([]step{queuedBatch, renewed(time.Second), renewed(ms), wait(tt.since)})
			require.False(t, c.IsOverloaded(c.Observation))
			require.Equal(t, tt.takesTurns, c.SlotsTakeTurns(c.Observation))
			require.Equal(t, tt.headStart, c.RenewalHeadStart(c.Observation, usual, roundTrip))
			require.Equal(t, tt.wasOverloaded, c.WasOverloaded(c.Observation))
		})
	}
}

func TestRenewalInterval(t *testing.T) {
	const usual = 4 * time.Second
	for _, tt := range []struct {
		name                             string
		schedulingDelay, headStart, want time.Duration
	}{
		{"a healthy process", 0, 0, usual},
		{"a starved process", 250 * ms, 500 * ms, 3 * time.Second},
		{"the head start is longer", 250 * ms, 2 * time.Second, 2 * time.Second},
		{"a badly starved process", time.Minute, 0, time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			require.Equal(t, tt.want, RenewalInterval(usual, tt.schedulingDelay, tt.headStart))
		})
	}
}
