package filter

import (
	"runtime"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// heartbeatWakeups is the number of goroutine wakeups on the path of a heartbeat and its response. If both ends are
	// starved, each wakeup costs one scheduling delay.
	heartbeatWakeups = 4
	// repeatsScheduledAhead is the number of repeats (local redeliveries of a heartbeat) that are scheduled in advance,
	// one step apart. Each has its own timer, because any one of them may be stuck in the run queue.
	repeatsScheduledAhead = 10
	// maxProbeWait caps the scheduling delay that probe measures, because the process may have been suspended
	// meanwhile.
	maxProbeWait = 2 * time.Second
)

// A heartbeatRepeater prevents spurious election timeouts in a CPU-starved process. In such a process timers fire on
// time while incoming messages wait to be read, so a follower would campaign and a leader would step down. Dragonboat's
// ticks cannot be slowed. The repeater therefore redelivers each peer's last heartbeat or heartbeat response, as the
// network might, for as long as the scheduling delay explains the silence. A repeated message confirms no read and no
// entry.
type heartbeatRepeater struct {
	cfg    *Config
	inject func(...raftpb.Message)

	mu             sync.Mutex // leaf lock
	last           map[raftio.NodeInfo]receivedHeartbeat
	overdue        *time.Timer   // calls probe when no heartbeat has arrived for overdueAfter
	scheduledUntil time.Time     // time of the last scheduled repeat
	probeStart     time.Time     // when the running probe yielded the CPU; zero if none is running
	lastProbeWait  time.Duration // how long the last probe waited in the run queue
}

type receivedHeartbeat struct {
	message raftpb.Message
	at      time.Time
}

// step returns the time between two repeats. The first must come well before a follower campaigns, which may be as soon
// as it has missed a second heartbeat.
func (h *heartbeatRepeater) step() time.Duration { return h.cfg.HeartbeatInterval / 4 }

// overdueAfter returns the silence after which the replica checks for CPU starvation.
func (h *heartbeatRepeater) overdueAfter() time.Duration { return h.cfg.HeartbeatInterval + h.step() }

// incoming records a heartbeat or heartbeat response.
func (h *heartbeatRepeater) incoming(m *raftpb.Message) bool {
	if m.Type != raftpb.Heartbeat && m.Type != raftpb.HeartbeatResp {
		return true
	}
	repeat := *m
	repeat.Hint, repeat.HintHigh = 0, 0 // the hints would confirm a read
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.overdue == nil {
		h.overdue = time.AfterFunc(h.overdueAfter(), h.probe)
	} else {
		h.overdue.Reset(h.overdueAfter())
	}
	h.last[raftio.GetNodeInfo(m.ShardID, m.From)] = receivedHeartbeat{repeat, time.Now()}
	return true
}

// HasRecentHeartbeat reports whether a heartbeat or heartbeat response arrived from a replica within the last election
// timeout, plus the scheduling delay of two goroutine wakeups.
func (c *Chain) HasRecentHeartbeat(shard, replica uint64) bool {
	c.heartbeats.mu.Lock()
	last, ok := c.heartbeats.last[raftio.GetNodeInfo(shard, replica)]
	c.heartbeats.mu.Unlock()
	return ok && time.Since(last.at) < c.cfg.ElectionTimeout+c.cfg.SchedulingSlack(2 /* wakeups */)
}

// probe schedules repeats, and measures the current scheduling delay by yielding the CPU. The periodic measurement
// behind SchedulingSlack may predate the starvation.
func (h *heartbeatRepeater) probe() {
	select {
	case <-h.cfg.Closing:
		return
	default:
	}
	h.mu.Lock()
	start, probing := time.Now(), !h.probeStart.IsZero()
	if !probing {
		h.probeStart = start
	}
	h.scheduleLocked()
	h.mu.Unlock()
	if probing {
		return
	}
	runtime.Gosched()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.probeStart, h.lastProbeWait = time.Time{}, time.Since(start)
}

// scheduleLocked starts timers for the next repeats. The caller must hold h.mu.
func (h *heartbeatRepeater) scheduleLocked() {
	now := time.Now()
	if h.scheduledUntil.Before(now) {
		h.scheduledUntil = now
	}
	for h.scheduledUntil.Sub(now) < repeatsScheduledAhead*h.step() {
		h.scheduledUntil = h.scheduledUntil.Add(h.step())
		time.AfterFunc(h.scheduledUntil.Sub(now), h.repeat)
	}
}

// repeat redelivers the overdue heartbeats whose lateness the scheduling delay explains.
func (h *heartbeatRepeater) repeat() {
	for _, m := range h.dueHeartbeats(h.cfg.SchedulingSlack(1 /* wakeup */)) {
		if _, term := h.cfg.Leader(m.ShardID); term == m.Term {
			h.inject(m)
		}
	}
}

// dueHeartbeats returns the heartbeats to repeat, and schedules further repeats if there are any. wait is the
// scheduling delay according to the periodic measurement.
func (h *heartbeatRepeater) dueHeartbeats(wait time.Duration) (due []raftpb.Message) {
	h.mu.Lock()
	defer h.mu.Unlock()
	probed := h.lastProbeWait
	if !h.probeStart.IsZero() {
		probed = max(probed, time.Since(h.probeStart))
	}
	wait = max(wait, min(probed, maxProbeWait))
	for _, last := range h.last {
		if late := time.Since(last.at) - h.overdueAfter(); late > 0 && late < heartbeatWakeups*wait {
			due = append(due, last.message)
		}
	}
	if len(due) > 0 {
		h.scheduleLocked()
	}
	return due
}
