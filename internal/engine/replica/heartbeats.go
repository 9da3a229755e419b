package replica

import (
	"runtime"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// heartbeatWaits is how often a heartbeat and its answer wait for a processor, if both ends are starved.
	heartbeatWaits = 4
	// aheadTicks is how many repetitions are scheduled at once. Each has its own timer, since any one may wait in the run queue.
	aheadTicks = 6
	// maxProbeWait bounds what a probe counts for: the process may have been stopped during it.
	maxProbeWait = 2 * time.Second
)

// A heartbeatRepeater keeps the engine of a starved process from timing out over messages that wait to be read. Timers run on time
// in such a process and reads do not, so a follower would campaign and a leader step down. Nothing can slow the engine's ticks. So the
// last heartbeat of each peer, or answer to one, is delivered again, as a network might, for as long as the wait explains the silence.
// A repetition confirms no read and no entry.
type heartbeatRepeater struct {
	r *Replica

	mu             sync.Mutex // nothing is called with it held
	last           map[raftio.NodeInfo]receivedHeartbeat
	overdue        *time.Timer
	scheduledUntil time.Time     // the last repetition that has a timer
	probeStart     time.Time     // since when a probe waits in the run queue; zero if none does
	lastProbeWait  time.Duration // how long the last one did
}

type receivedHeartbeat struct {
	batch   raftpb.MessageBatch // without its messages
	message raftpb.Message
	at      time.Time
}

// overdueAfter is the silence after which a replica asks whether it is starved: a tick more than lies between two heartbeats.
func (h *heartbeatRepeater) overdueAfter() time.Duration {
	_, heartbeat := ticks(h.r.electionTimeout)
	return time.Duration(heartbeat+1) * h.r.tick
}

// record notes the heartbeats and their answers in a batch.
func (h *heartbeatRepeater) record(batch raftpb.MessageBatch) {
	messages := batch.Requests
	batch.Requests = nil
	for i := range messages {
		if t := messages[i].Type; t != raftpb.Heartbeat && t != raftpb.HeartbeatResp {
			continue
		}
		m := messages[i]
		m.Hint, m.HintHigh = 0, 0 // which would confirm a read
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

// inContactWith is Replica.inContactWith for the heartbeats of one shard, and the answers to them.
func (h *heartbeatRepeater) inContactWith(shard, replica uint64) bool {
	h.mu.Lock()
	last, ok := h.last[raftio.GetNodeInfo(shard, replica)]
	h.mu.Unlock()
	return ok && time.Since(last.at) < h.r.electionTimeout+h.r.schedulingSlack(2)
}

// probe measures the scheduling delay now. The process may have become busy since its last sample.
func (h *heartbeatRepeater) probe() {
	if !h.r.beginCall() {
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

func (h *heartbeatRepeater) scheduleLocked() {
	now := time.Now()
	if h.scheduledUntil.Before(now) {
		h.scheduledUntil = now
	}
	for h.scheduledUntil.Sub(now) < aheadTicks*h.r.tick {
		h.scheduledUntil = h.scheduledUntil.Add(h.r.tick)
		time.AfterFunc(h.scheduledUntil.Sub(now), h.repeat)
	}
}

// repeat delivers what is overdue by no more than the scheduling delay explains.
func (h *heartbeatRepeater) repeat() {
	for _, last := range h.dueHeartbeats(h.r.schedulingSlack(1)) {
		if _, term := h.r.shard(last.message.ShardID).Leader(); term == last.message.Term {
			last.batch.Requests = []raftpb.Message{last.message}
			if batch := h.r.transport.flow.filterIncoming(last.batch); len(batch.Requests) > 0 {
				h.r.deliver(batch)
			}
		}
	}
}

func (h *heartbeatRepeater) dueHeartbeats(wait time.Duration) (due []receivedHeartbeat) {
	h.mu.Lock()
	defer h.mu.Unlock()
	probed := h.lastProbeWait
	if !h.probeStart.IsZero() {
		probed = max(probed, time.Since(h.probeStart))
	}
	wait = max(wait, min(probed, maxProbeWait))
	for _, last := range h.last {
		if late := time.Since(last.at) - h.overdueAfter(); late > 0 && late < heartbeatWaits*wait {
			due = append(due, last)
		}
	}
	if len(due) > 0 {
		h.scheduleLocked()
	}
	return due
}
