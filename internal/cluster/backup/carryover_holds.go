package backup

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// Each hold that a survivor reports gets a lock delay of its own, which the survivor may end. The state machine does
// not record whose a delay is. So the same log entry starts a second delay, the marker, on a reserved name that contains
// the hold's ID. The delay whose ID is one below the marker's belongs to that hold.

// markerPrefix is below the only prefix that no release lets a program lock.
const markerPrefix = shard.OwnershipLockPrefix + "former hold/"

// maxMarked bounds the delays with a marker, so that they fit into any page of the lock table. If a full page dropped
// one, its marker would point to another.
const maxMarked = lockfsm.MaxSlots / 2

// Holds has lock delays by holder, and then by lock name. A holder is a HoldID, or a process as a whole, or "" if it is
// unknown.
type Holds map[string]map[string]time.Duration

// HoldID identifies one hold of a process among those of all clusters.
func HoldID(process string, seq uint64) string { return process + "/" + strconv.FormatUint(seq, 10) }

// ProcessOfKey identifies a process by the key of its client. Client numbers would repeat from cluster to cluster.
func ProcessOfKey(key [16]byte) string { return hex.EncodeToString(key[:]) }

// Add records a delay, unless the holder has a longer one on that name.
func (h *Holds) Add(holder, name string, delay time.Duration) {
	if delay <= (*h)[holder][name] || isMarker(name) {
		return
	}
	if *h == nil {
		*h = make(Holds)
	}
	if (*h)[holder] == nil {
		(*h)[holder] = make(map[string]time.Duration)
	}
	(*h)[holder][name] = delay
}

// replace makes each answer the only source for the holds of its sender.
func (h *Holds) replace(answers ...*Carryover) {
	byProcess := make(map[string]*Carryover)
	for _, answer := range answers {
		for _, process := range answer.Processes {
			byProcess[process] = answer
		}
	}
	answerOf := func(holder string) *Carryover {
		process, _, _ := strings.Cut(holder, "/")
		return byProcess[process]
	}
	maps.DeleteFunc(*h, func(holder string, _ map[string]time.Duration) bool { return answerOf(holder) != nil })
	for _, answer := range answers {
		for holder, delays := range answer.Holds {
			if answerOf(holder) == answer {
				h.addAll(holder, delays)
			}
		}
	}
}

func (h *Holds) addAll(holder string, delays map[string]time.Duration) {
	for name, delay := range delays {
		h.Add(holder, name, delay)
	}
}

// A markedDelay is the lock delay for one name of a survivor's hold.
type markedDelay struct {
	wire.NamedDelay
	holdID string
}

func isMarker(name string) bool { return strings.HasPrefix(name, markerPrefix) }

// markerName returns the name of a hold's markers in the Raft group whose names satisfy belongs.
func markerName(holdID string, belongs func(name string) bool) string {
	for i := 0; ; i++ {
		if name := fmt.Sprintf("%s%s#%d", markerPrefix, holdID, i); belongs(name) {
			return name
		}
	}
}

// withMarkers returns the delays of one group, each followed by its marker.
func withMarkers(delays []markedDelay, belongs func(name string) bool) (pairs []wire.NamedDelay) {
	for _, d := range delays {
		if belongs(d.Name) {
			pairs = append(pairs, d.NamedDelay, wire.NamedDelay{Name: markerName(d.holdID, belongs), For: d.For})
		}
	}
	return pairs
}

// A holdReader collects the lock delays that follow from the snapshot of one group.
type holdReader struct {
	head    wire.SnapshotHead
	holds   Holds
	running map[uint64]wire.NamedDelay // by ID
}

// addLock records the lock's running delays, and for each holder its lease beyond grace and its time limits.
func (r *holdReader) addLock(lock *queue.Queue, grace, minGrace time.Duration) {
	var elapsed time.Duration // of a lock delay, at the end of the grace period
	if strings.HasPrefix(lock.Name, shard.OwnershipLockPrefix) && !isMarker(lock.Name) {
		// A slot's delay counts from its owner's last renewal, not from the loss. If this founding fails, the next may have
		// the shortest grace period.
		elapsed = min(grace, minGrace)
	}
	for _, d := range lock.Delays() {
		r.running[d.ID] = wire.NamedDelay{Name: lock.Name, For: max(d.For-elapsed, 0)}
	}
	for holder := range lock.Holders() {
		process, delay := "", max(holderDelay(holder)-elapsed, 0)
		if p := r.head.Registry.Process(holder.Session.Replica, holder.Session.Epoch); wire.IsEnrolledClient(p) {
			process = ProcessOfKey(p.Key)
		}
		if s := r.head.Registry.Session(holder.Session); s != nil && !holder.Is(queue.Leaving) {
			delay += max(s.TTL-grace, 0)
		}
		r.holds.Add(process, lock.Name, delay)
	}
}

// finish returns the result, in which a running delay belongs to the hold that its marker names.
func (r *holdReader) finish() Holds {
	for id, d := range r.running {
		var holdID string
		if marker, ok := strings.CutPrefix(r.running[id+1].Name, markerPrefix); ok && r.head.Origin.Checksum == carryoverChecksum {
			holdID, _, _ = strings.Cut(marker, "#")
		}
		r.holds.Add(holdID, d.Name, d.For)
	}
	return r.holds
}

// EndDelays ends the lock delays that the founding has started for some holds. holds has any one name of each, by HoldID.
// It is idempotent, and ignores a hold that the cluster does not know.
func EndDelays(ctx context.Context, lr *local.Replica, holds map[string]string) error {
	for _, g := range lr.Groups {
		belongs := func(name string) bool { return lr.GroupOf(name) == g }
		var markers []string
		for _, id := range slices.Sorted(maps.Keys(holds)) {
			if belongs(holds[id]) {
				markers = append(markers, markerName(id, belongs))
			}
		}
		if err := endMarked(ctx, g, markers); err != nil {
			return err
		}
	}
	return nil
}

func endMarked(ctx context.Context, g *local.Group, markers []string) error {
	for before := 0; len(markers) > 0; {
		if err := g.Barrier(ctx); err != nil {
			return err
		}
		var commands []wire.Command
		g.Machine.View(func(state lockfsm.View) { commands = endCommands(state, markers) })
		switch len(commands) {
		case 0:
			return nil
		case before:
			return fmt.Errorf("%w: the lock delays of former holds have not ended yet", errs.ErrNoQuorum)
		}
		before = len(commands)
		g.ProposeCommands(commands[:min(before, limits.MaxBatchCommands)]...)
	}
	return nil
}

// endCommands returns the commands that end the running markers of the given names, and the delays that they point to.
func endCommands(state lockfsm.View, markers []string) (commands []wire.Command) {
	if state.Origin().Checksum != carryoverChecksum {
		return nil
	}
	for _, name := range markers {
		if q := state.Queue(name); q != nil {
			for _, marker := range q.Delays() {
				for _, id := range []uint64{marker.ID - 1, marker.ID} {
					commands = append(commands, wire.Command{Op: wire.FireTimer, RequestSeq: id, Extras: &wire.Extras{Kind: uint8(lockfsm.LockDelay)}})
				}
			}
		}
	}
	return commands
}
