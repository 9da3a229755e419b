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
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// carryoverChecksum stands for a backup's checksum. Only one replica restores a Carryover, so nothing has to identify it.
var carryoverChecksum = strings.Repeat("c", 2*sha256.Size)

// A Carryover is the state that a newly founded cluster takes over from the survivors of earlier ones. It has what a
// Restoration has, but several can be merged. Instances send it to each other as JSON. The zero value is empty.
type Carryover struct {
	Token  fencing.Token             `json:"token,omitempty"`  // the highest known token
	Ticks  map[string]wire.JobRecord `json:"ticks,omitempty"`  // by job
	Delays map[string]time.Duration  `json:"delays,omitempty"` // by lock name
}

// AddBackup merges a backup into c. grace is how long the new cluster waits before it grants anything. A lock whose
// holder has a longer TTL gets a lock delay, so that the other locks need not wait for that holder.
func (c *Carryover) AddBackup(r io.Reader, grace time.Duration) error {
	var read Carryover // the data counts only once the checksum is verified
	var registry *sessions.Registry
	_, err := readBackup(r, func(h wire.SnapshotHead) {
		registry, read.Token = h.Registry, max(read.Token, h.Token)
		for _, j := range h.Jobs {
			read.addTick(wire.JobRecord{Job: j.Name, Tick: j.Tick, At: j.At})
		}
	}, func(lock *queue.Queue) {
		var lease time.Duration
		for holder := range lock.Holders() {
			if s := registry.Session(holder.Session); s != nil {
				lease = max(lease, s.TTL-grace)
			}
		}
		read.addDelay(lock.Name, min(lease+lockDelay(lock), wire.MaxDuration))
	})
	if err == nil {
		c.Merge(&read)
	}
	return err
}

// AddDirectory is like AddBackup for the directory of a stopped replica.
func (c *Carryover) AddDirectory(dir string, grace time.Duration) error {
	s, err := replica.OpenStopped(dir)
	if err != nil {
		return err
	}
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		_ = w.CloseWithError(WriteStopped(s, w)) // always returns nil
	}()
	err = errors.Join(c.AddBackup(r, grace), r.Close())
	<-written
	return errors.Join(err, s.Close())
}

// Merge adds other to c. Of two values, it keeps the one that forbids more.
func (c *Carryover) Merge(other *Carryover) {
	c.Token = max(c.Token, other.Token)
	for _, t := range other.Ticks {
		c.addTick(t)
	}
	for name, delay := range other.Delays {
		c.addDelay(name, delay)
	}
}

func (c *Carryover) addTick(t wire.JobRecord) {
	if c.Ticks == nil {
		c.Ticks = make(map[string]wire.JobRecord)
	}
	if known, ok := c.Ticks[t.Job]; !ok || t.Tick > known.Tick {
		c.Ticks[t.Job] = t
	}
}

func (c *Carryover) addDelay(name string, delay time.Duration) {
	if c.Delays == nil {
		c.Delays = make(map[string]time.Duration)
	}
	if delay > c.Delays[name] {
		c.Delays[name] = delay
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
	for _, name := range slices.Sorted(maps.Keys(c.Delays)) {
		r.delays = append(r.delays, wire.NamedDelay{Name: name, For: c.Delays[name]})
	}
	return r
}
