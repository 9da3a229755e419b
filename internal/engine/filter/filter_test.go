package filter

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// engineSide is the filters of a replica whose leader is replica 1 in term 5, and what they tell dragonboat.
type engineSide struct {
	*Chain
	outgoing Func

	mu      sync.Mutex
	heard   []hearing
	skipped [][3]uint64
}

type hearing struct {
	after    time.Duration
	messages []raftpb.Message
}

func newEngineSide() *engineSide {
	e, began := new(engineSide), time.Now()
	e.Chain = New(&Config{
		ElectionTimeout: time.Second, HeartbeatInterval: 200 * time.Millisecond, ResendTimeout: time.Second,
		Leader:          func(uint64) (_, _ uint64) { return 1, 5 },
		RoundTrip:       func(uint64) time.Duration { return 0 },
		SchedulingSlack: func(int) time.Duration { return 0 },
		AwaitSaved:      func(context.Context, uint64, uint64, uint64) bool { return true },
		Deliver: func(messages ...raftpb.Message) {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.heard = append(e.heard, hearing{time.Since(began), messages})
		},
		SkipNextRead: func(shard, follower, index uint64) {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.skipped = append(e.skipped, [3]uint64{shard, follower, index})
		},
	})
	e.outgoing = e.Outgoing(context.Background())
	return e
}

func (e *engineSide) sends(m ...raftpb.Message) int { return len(e.outgoing(m)) }

func (e *engineSide) hears(m ...raftpb.Message) []raftpb.Message { return e.Incoming(m) }

// heardAfter waits, and returns all deliveries so far.
func (e *engineSide) heardAfter(d time.Duration) []hearing {
	time.Sleep(d)
	synctest.Wait()
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.heard
}

func withFilters(t *testing.T, name string, f func(t *testing.T, e *engineSide)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { f(t, newEngineSide()) })
	})
}

func TestOrder(t *testing.T) {
	batch := replicates(1, 2, 10, 20, 99)
	withFilters(t, "a batch that is not durable is not in flight", func(t *testing.T, e *engineSide) {
		saved := false
		e.cfg.AwaitSaved = func(context.Context, uint64, uint64, uint64) bool { return saved }
		e.cfg.RoundTrip = func(uint64) time.Duration { return time.Second }
		require.Zero(t, e.sends(beats(2, 1, 0), batch))
		saved = true
		require.Equal(t, 1, e.sends(batch))
	})
	withFilters(t, "a rewritten heartbeat response is recorded", func(t *testing.T, e *engineSide) {
		e.sends(batch)
		require.Equal(t, []raftpb.Message{confirms(1, 2, 0)}, e.hears(beats(1, 2, 0)))
		require.True(t, e.HasRecentHeartbeat(1, 2))
	})
	withFilters(t, "a dropped resend is not in flight", func(t *testing.T, e *engineSide) {
		e.cfg.RoundTrip = func(uint64) time.Duration { return time.Second }
		require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 10), batch))
		require.Len(t, e.hears(confirms(1, 2, 20)), 1)
	})
	withFilters(t, "an injected response passes only flow control", func(t *testing.T, e *engineSide) {
		e.sends(batch)
		e.Inject(beats(1, 2, 0))
		require.Equal(t, []hearing{{0, []raftpb.Message{confirms(1, 2, 0)}}}, e.heard)
		require.False(t, e.HasRecentHeartbeat(1, 2))
	})
}

func TestReplicationDoesNotAllocate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEngineSide()
		e.sends(replicates(1, 3, 10, 20, 99)) // activates flow control
		round := []raftpb.Message{replicates(1, 2, 10, 12, 10), confirms(1, 2, 12), confirms(1, 2, 12), {Type: raftpb.ReadIndex}}
		messages := slices.Clone(round)
		require.Zero(t, testing.AllocsPerRun(100, func() {
			copy(messages, round)
			e.Incoming(e.outgoing(messages))
		}))
	})
}

// The process was stopped for an hour while its probe waited in the run queue.
func TestStopDuringAProbeKeepsNoLeaderForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEngineSide()
		e.heartbeats.probeStart = time.Now().Add(-time.Hour)
		e.hears(beats(1, 2, 7))
		heard := e.heardAfter(time.Minute)
		require.NotEmpty(t, heard)
		last := heard[len(heard)-1]
		require.Equal(t, []raftpb.Message{beats(1, 2, 0)}, last.messages, "a repeat confirms no read")
		require.Less(t, last.after, heartbeatWakeups*maxProbeWait+e.cfg.ElectionTimeout)
	})
}

func TestTimeoutNow(t *testing.T) {
	request := raftpb.Message{Type: raftpb.TimeoutNow, ShardID: 1, From: 1, To: 2, Term: 5}
	// The timers of a stopped process fire when it resumes. By then the leader has given up the transfer.
	withFilters(t, "an old one is not repeated", func(t *testing.T, e *engineSide) {
		e.takeovers.repeat(request, time.Now().Add(-e.cfg.ElectionTimeout))
		require.Empty(t, e.heard)
		e.takeovers.repeat(request, time.Now().Add(-e.cfg.ElectionTimeout/8))
		require.Len(t, e.heard, 1)
	})
	withFilters(t, "declining waits for an accepted one", func(t *testing.T, e *engineSide) {
		require.Equal(t, []raftpb.Message{request}, e.hears(request))
		require.True(t, e.DeclineLeadership())
		require.Equal(t, raftpb.NoOP, e.hears(request)[0].Type)
		require.Len(t, e.heardAfter(e.cfg.ElectionTimeout/3), 3)
		require.False(t, e.DeclineLeadership())
	})
}
