package backup

import (
	"crypto/sha256"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// carryoverChecksum stands for a backup's checksum. Only one replica restores a Carryover, so nothing has to identify it.
// It also says that the markers are valid. Release 6691710f, which uses "c", restores them out of order.
var carryoverChecksum = strings.Repeat("d", 2*sha256.Size)

// A Carryover is the state that a newly founded cluster takes over from the survivors of earlier ones. It has what a
// Restoration has, but several can be merged. Instances send it to each other as JSON. The zero value is empty.
type Carryover struct {
	Token  fencing.Token             `json:"token,omitempty"`  // the highest known token
	Ticks  map[string]wire.JobRecord `json:"ticks,omitempty"`  // by job
	Delays map[string]time.Duration  `json:"delays,omitempty"` // the longest in Holds by lock name; release 6691710f has only these

	Holds     Holds    `json:"holds,omitempty"`     // the delays count from the end of the grace period
	Processes []string `json:"processes,omitempty"` // the sender's IDs, for which Holds is complete
}

// AddBackup merges a backup into c. grace is how long the new cluster waits before it grants anything. A lock whose
// holder has a longer TTL gets a lock delay, so that the other locks need not wait for that holder. minGrace is the
// shortest grace period that any founder may have.
func (c *Carryover) AddBackup(r io.Reader, grace, minGrace time.Duration) error {
	var read Carryover // the data counts only once the checksum is verified
	var groups []*holdReader
	_, err := readBackup(r, func(h wire.SnapshotHead) {
		groups = append(groups, &holdReader{head: h, running: make(map[uint64]wire.NamedDelay)})
		read.Token = max(read.Token, h.Token)
		for _, j := range h.Jobs {
			read.addTick(wire.JobRecord{Job: j.Name, Tick: j.Tick, At: j.At})
		}
	}, func(lock *queue.Queue) { groups[len(groups)-1].addLock(lock, grace, minGrace) })
	if err != nil {
		return err
	}
	c.Merge(&read)
	for _, g := range groups {
		c.Merge(&Carryover{Holds: g.finish()})
	}
	return nil
}

// AddDirectory is like AddBackup for the directory of a stopped replica.
func (c *Carryover) AddDirectory(dir string, grace, minGrace time.Duration) error {
	s, err := datadir.OpenStopped(dir)
	if err != nil {
		return err
	}
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		_ = w.CloseWithError(WriteStopped(s, w)) // always returns nil
	}()
	err = errors.Join(c.AddBackup(r, grace, minGrace), r.Close())
	<-written
	return errors.Join(err, s.Close())
}

// Merge adds others to c. Of two values, it keeps the one that forbids more, except that what a sender says of its own
// holds replaces what c and the rest say of them. A later Merge does not remember that: the sender may have locked again.
func (c *Carryover) Merge(others ...*Carryover) {
	for _, other := range others {
		c.Token = max(c.Token, other.Token)
		for _, t := range other.Ticks {
			c.addTick(t)
		}
		if len(other.Holds) == 0 {
			c.Holds.addAll("", other.Delays)
		}
		for holder, delays := range other.Holds {
			c.Holds.addAll(holder, delays)
		}
	}
	c.Holds.replace(others...)
}

// SetOwnHolds completes c as the answer to a proposal, from the process that has had the given IDs.
func (c *Carryover) SetOwnHolds(processes []string, own Holds) {
	c.Processes, c.Delays = processes, make(map[string]time.Duration)
	c.Holds.replace(&Carryover{Processes: processes, Holds: own})
	for _, delays := range c.Holds {
		for name, delay := range delays {
			c.Delays[name] = max(c.Delays[name], storable(delay))
		}
	}
}

// storable rounds a delay up to the unit of the log, within its limit.
func storable(delay time.Duration) time.Duration {
	return time.Duration(session.Milliseconds(min(delay, wire.MaxDuration))) * time.Millisecond
}

func (c *Carryover) addTick(t wire.JobRecord) {
	if c.Ticks == nil {
		c.Ticks = make(map[string]wire.JobRecord)
	}
	if known, ok := c.Ticks[t.Job]; !ok || t.Tick > known.Tick {
		c.Ticks[t.Job] = t
	}
}

// Restoration returns the Restoration that puts c into a new cluster with the given feature level and grace period.
// now is the wall clock time.
func (c *Carryover) Restoration(level byte, grace time.Duration, now time.Time) *Restoration {
	r := &Restoration{info: locktype.BackupInfo{Sum: carryoverChecksum, At: now, Level: int(level)}, token: min(c.Token, limits.MaxRestoredToken)}
	r.longestTTL = grace
	for _, job := range slices.Sorted(maps.Keys(c.Ticks)) {
		r.ticks = append(r.ticks, c.Ticks[job])
	}
	if len(r.ticks) > wire.MaxJobs { // one survivor may still have the marks whose room another has given away
		r.dropOptionalMarks()
	}
	unmarked := make(map[string]time.Duration)
	for _, holder := range slices.Sorted(maps.Keys(c.Holds)) {
		for _, name := range slices.Sorted(maps.Keys(c.Holds[holder])) {
			delay := storable(c.Holds[holder][name])
			if isHoldID := strings.Contains(holder, "/"); isHoldID && len(r.marked) < maxMarked {
				r.marked = append(r.marked, markedDelay{wire.NamedDelay{Name: name, For: delay}, holder})
			} else {
				unmarked[name] = max(unmarked[name], delay)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unmarked)) {
		r.delays = append(r.delays, wire.NamedDelay{Name: name, For: unmarked[name]})
	}
	return r
}
