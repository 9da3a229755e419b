package machine

import (
	"bytes"
	"fmt"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lockfsmtest"
)

// holding returns a machine on which one session holds that many locks with names of
// 60 bytes.
func holding(t testing.TB, locks int) (*Machine, *lockfsmtest.Proposer) {
	m := New(wire.Version)
	m.onEffects, m.onRestore = func([]lockfsm.Effect) {}, func() {}
	s := lockfsmtest.NewProposer(t, m.fsm, 1, 1)
	for i := range uint64(locks) {
		s.Acquire(1, i+1, fmt.Sprintf("%060d", i))
	}
	s.Flush()
	return m, s
}

func entriesOf(log [][]byte) (entries []raft.Entry) {
	for _, cmd := range log {
		entries = append(entries, raft.Entry{Cmd: cmd})
	}
	return entries
}

// The time is for one acquire and one release, in entries of 64 commands, from the
// bytes of the log to the effects, while so many locks are held.
func BenchmarkApply(b *testing.B) {
	for _, held := range []int{1_000, 2_000_000} {
		b.Run(fmt.Sprintf("held=%d", held), func(b *testing.B) {
			m, s := holding(b, held)
			hold := uint64(held)
			b.ReportAllocs()
			b.ResetTimer()
			for done := 0; done < b.N; {
				b.StopTimer()
				log := entriesOf(s.AcquireReleaseEntries(256, &hold))
				log = log[:min(len(log), (b.N-done+31)/32)]
				b.StartTimer()
				m.Apply(log)
				done += 32 * len(log)
			}
		})
	}
}

// The longest time for which one entry of 64 commands waited or was applied, while
// two million locks were written to a snapshot beside it.
func BenchmarkSnapshotStall(b *testing.B) {
	const held = 2_000_000
	m, s := holding(b, held)
	hold := uint64(held)
	var longest time.Duration
	for range b.N {
		b.StopTimer()
		log := entriesOf(s.AcquireReleaseEntries(20_000, &hold))
		runtime.GC()
		b.StartTimer()
		start := time.Now()
		save := m.Snapshot()
		longest = max(longest, time.Since(start))
		written := make(chan error, 1)
		go func() { written <- save(io.Discard, nil) }()
		for writing := true; writing && len(log) > 0; log = log[1:] {
			start := time.Now()
			m.Apply(log[:1])
			longest = max(longest, time.Since(start))
			select {
			case err := <-written:
				if err != nil {
					b.Fatal(err)
				}
				writing = false
			default:
			}
		}
		if len(log) == 0 {
			<-written
		}
		// What was not applied is not of the stream any more.
		s.Entry.Batch = m.fsm.View().Registry().Process(1, 1).Batch
		hold = m.fsm.View().Registry().Process(1, 1).Claimed
	}
	b.ReportMetric(float64(longest)/1e6, "max-stall-ms")
	b.ReportMetric(held, "locks")
}

// The time to read a snapshot of two million locks.
func BenchmarkRestore(b *testing.B) {
	const held = 2_000_000
	m, _ := holding(b, held)
	snapshot := m.fsm.View().Bytes()
	m = nil
	runtime.GC()
	b.ResetTimer()
	for range b.N {
		if _, err := lockfsm.Restore(bytes.NewReader(snapshot), wire.Version); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(b.Elapsed().Seconds()/float64(b.N), "s/restore")
	b.ReportMetric(held, "locks")
}
