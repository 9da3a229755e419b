package replica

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
	// one tick apart. Each has its own timer, because any one of them may be stuck in the run queue.
	repeatsScheduledAhead = 6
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
	r *Replica

	mu             sync.Mutex // leaf lock
	last           map[raftio.NodeInfo]receivedHeartbeat
	overdue        *time.Timer   // calls probe when no heartbeat has arrived for overdueAfter
	scheduledUntil time.Time     // time of the last scheduled repeat
	probeStart     time.Time     // when the running probe yielded the CPU; zero if none is running
	lastProbeWait  time.Duration // how long the last probe waited in the run queue
}

type receivedHeartbeat struct {
	batch   raftpb.MessageBatch // the envelope, without its messages
	message raftpb.Message
	at      time.Time
}

// overdueAfter returns the silence after which the replica checks for CPU starvation: the heartbeat interval plus one
// tick.
func (h *heartbeatRepeater) overdueAfter() time.Duration {
	_, heartbeat := ticks(h.r.electionTimeout)
	return time.Duration(heartbeat+1) * h.r.tick
}

// record remembers the heartbeats and heartbeat responses in an incoming batch.
func (h *heartbeatRepeater) record(batch raftpb.MessageBatch) {
	messages := batch.Requests
	batch.Requests = nil
	for i := range messages {
		if t := messages[i].Type; t != raftpb.Heartbeat && t != raftpb.HeartbeatResp {
			continue
		}
		m := messages[i]
		m.Hint, m.HintHigh = 0, 0 // the hints would confirm a read
		h.mu.Lock()
		if h.overdue == nil {
			h.last, h.overdue = make(map[raftio.NodeInfo]receivedHeartbeat), time.AfterFunc(h.overdueAfter(), h.probe)
		} else {
			h.overdue.Reset(h.overdueAfter())
		}
		h.last[raftio.GetNodeInfo(m.ShardID, m.From)] = receivedHeartbeat{batch, m, time.Now()}
		h.mu.Unlock()
	}
}

// hasRecentHeartbeat reports whether a heartbeat or heartbeat response for a shard (Raft group) arrived from a replica
// within the last election timeout, plus the scheduling delay of two goroutine wakeups.
func (h *heartbeatRepeater) hasRecentHeartbeat(shard, replica uint64) bool {
	h.mu.Lock()
	last, ok := h.last[raftio.GetNodeInfo(shard, replica)]
	h.mu.Unlock()
	return ok && time.Since(last.at) < h.r.electionTimeout+h.r.schedulingSlack(2 /* wakeups */)
}

// probe schedules repeats, and measures the current scheduling delay by yielding the CPU. The periodic measurement
// behind schedulingSlack may predate the starvation.
func (h *heartbeatRepeater) probe() {
	if !h.r.beginCall() { // the replica is closed
		return
	}
	defer h.r.endCall()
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
	for h.scheduledUntil.Sub(now) < repeatsScheduledAhead*h.r.tick {
		h.scheduledUntil = h.scheduledUntil.Add(h.r.tick)
		time.AfterFunc(h.scheduledUntil.Sub(now), h.repeat)
	}
}

// repeat redelivers the overdue heartbeats whose lateness the scheduling delay explains.
func (h *heartbeatRepeater) repeat() {
	for _, last := range h.dueHeartbeats(h.r.schedulingSlack(1 /* wakeup */)) {
		if _, term := h.r.shard(last.message.ShardID).Leader(); term == last.message.Term {
			last.batch.Requests = []raftpb.Message{last.message}
			// Flow control rewrites a heartbeat response that would make the leader resend entries still in flight.
			if batch := h.r.transport.flowControl.filterIncoming(last.batch); len(batch.Requests) > 0 {
				h.r.deliver(batch)
			}
		}
	}
}

// dueHeartbeats returns the heartbeats to repeat, and schedules further repeats if there are any. wait is the
// scheduling delay according to the periodic measurement.
func (h *heartbeatRepeater) dueHeartbeats(wait time.Duration) (due []receivedHeartbeat) {
	h.mu.Lock()
	defer h.mu.Unlock()
	probed := h.lastProbeWait
	if !h.probeStart.IsZero() {
		probed = max(probed, time.Since(h.probeStart))
	}
	wait = max(wait, min(probed, maxProbeWait))
	for _, last := range h.last {
		if late := time.Since(last.at) - h.overdueAfter(); late > 0 && late < heartbeatWakeups*wait {
			due = append(due, last)
		}
	}
	if len(due) > 0 {
		h.scheduleLocked()
	}
	return due
}
