package simulation

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
)

// monitor records what the Status of a real replica says, and whether it works, until ctx ends.
func (w *realPlatform) monitor(ctx context.Context, r *Run, node *quorumlock.Node, on *disk, clock *simlog.Clock) {
	w.note(func() {
		r.Begun, r.End = w.now(), never
		w.history.Runs = append(w.history.Runs, r)
	})
	w.background.Go(func() {
		for ; ctx.Err() == nil; pause(ctx, w.pollInterval()) {
			clock.Awake()
			s := node.Status()
			if errors.Is(s.Err, quorumlock.ErrClosed) {
				break
			}
			report := newReport(&s)
			report.Stopped, report.Foreign = stopped(s.Err, on), w.foreign(node, on)
			w.note(func() { r.add(report, w.now(), w.pollInterval()) })
		}
		w.note(func() { r.End = w.now() })
	})
	w.background.Go(func() {
		for pause(ctx, w.pollInterval()) {
			w.background.Go(func() { w.tryReads(ctx, r, node) }) // one that was lost must not hold up the next
		}
	})
}

// tryReads makes a linearizable read in each group.
func (w *realPlatform) tryReads(ctx context.Context, r *Run, node *quorumlock.Node) {
	var reads sync.WaitGroup
	errs := make([]error, w.Groups)
	for group := range errs {
		if errs[group] = raft.ErrDropped; probe.Host(node) != nil {
			reads.Go(func() { errs[group] = probe.Engine(node, group).Barrier(ctx) })
		}
	}
	reads.Wait()
	w.note(func() {
		if errs[0] == nil {
			r.Reads = append(r.Reads, w.now())
		}
		if errors.Join(errs...) == nil {
			r.FullReads = append(r.FullReads, w.now())
		}
	})
}

func newReport(s *quorumlock.Status) *Report {
	r := &Report{Replica: s.ReplicaID, Level: s.Health.Level, Summary: s.Health.Summary}
	for _, voter := range s.Health.Replicas {
		if r.Voters = append(r.Voters, voter.ID); voter.Reachable {
			r.Reachable = append(r.Reachable, voter.ID)
		}
	}
	return r
}

// add extends the last report if this poll follows it, and says the same.
func (r *Run) add(next *Report, now moment, interval moment) {
	if n := len(r.Reports); n > 0 {
		if last := r.Reports[n-1]; now-last.To <= 2*interval && last.Replica == next.Replica && last.Level == next.Level &&
			last.Stopped == next.Stopped && last.Foreign == next.Foreign &&
			slices.Equal(last.Voters, next.Voters) && slices.Equal(last.Reachable, next.Reachable) {
			last.To = now
			return
		}
	}
	next.From, next.To = now, now
	r.Reports = append(r.Reports, next)
}

// stopped says why a replica has stopped, or will not start again.
func stopped(failure error, on *disk) string {
	if failure != nil {
		return failure.Error()
	}
	mark, _ := os.ReadFile(filepath.Join(on.dir, "REFUSED.txt"))
	return string(mark)
}

// foreign says what a replica has recorded of another cluster.
func (w *realPlatform) foreign(node *quorumlock.Node, on *disk) (record string) {
	if probe.Host(node) == nil { // it has no ID yet
		return ""
	}
	seen, paired := probe.Host(node).DiskIDs()
	w.note(func() {
		for _, storages := range []map[uint64][16]byte{seen, paired} {
			for id, storage := range storages {
				if owner := w.owners[storage]; owner != nil && owner != on.of {
					record = fmt.Sprintf("it has a storage of cluster %d on record as replica %d", owner.number, id)
				}
			}
		}
	})
	return record
}
