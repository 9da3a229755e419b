package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/remote"
)

// withSlowDisk opens a replica on a disk that an order can slow.
const withSlowDisk = "slow disk"

// slowDisk is that of this process's replica, or nil.
var slowDisk *lab.SlowDisk

// connect makes this process a client instead of a replica.
func (m *member) connect(ctx context.Context, o order, _ map[string]float64) (err error) {
	var options remote.Options
	for _, address := range o.Members {
		options.Replicas = append(options.Replicas, "http://"+address)
	}
	m.node, err = remote.Connect(ctx, options)
	return err
}

// lead makes this replica the leader, on one processor.
func (m *member) lead(ctx context.Context, _ order, _ map[string]float64) (err error) {
	const tries = 5 // a replica that has entries to apply declines
	runtime.GOMAXPROCS(1)
	for range tries {
		if err = m.node.Admin().TransferLeadership(ctx, m.node.Status().ReplicaID); err == nil {
			break
		}
	}
	return err
}

// compute runs o.Callers goroutines that never block, on one processor, and holds the lock o.Name meanwhile if there is one.
func (m *member) compute(ctx context.Context, o order, values map[string]float64) (err error) {
	runtime.GOMAXPROCS(1)
	var hold *quorumlock.Hold
	if o.Name != "" {
		if hold, err = m.node.Acquire(ctx, o.Name); err != nil {
			return err
		}
	}
	var over atomic.Bool
	var busy sync.WaitGroup
	defer busy.Wait()
	defer over.Store(true)
	for range o.Callers {
		busy.Go(func() {
			for !over.Load() {
			}
		})
	}
	wait(ctx, o.For)
	if hold != nil {
		if values["kept"] = 1; hold.Err() != nil {
			values["kept"] = 0
			fmt.Fprintln(os.Stderr, hold.Err())
		}
	}
	m.noteSlowness(values)
	return ctx.Err()
}

// slowSyncs slows the disk for a time.
func (m *member) slowSyncs(ctx context.Context, o order, values map[string]float64) error {
	if slowDisk == nil {
		return errors.New("the replica was not opened on a disk that can be slowed")
	}
	slowDisk.SetSyncDelay(slowSync)
	defer slowDisk.SetSyncDelay(0)
	wait(ctx, o.For)
	m.noteSlowness(values)
	return ctx.Err()
}

// noteSlowness adds what the node says of itself, if there is one.
func (m *member) noteSlowness(values map[string]float64) {
	if m.node == nil {
		return
	}
	s := m.node.Status()
	values["warnings"], values["slots_after"], values["still_leads"] = float64(len(s.Warnings)), float64(m.node.Stats().SlotsOwned), 0
	values["scheduling_delay_ms"] = ms(s.SchedulingDelay)
	if s.Groups[0].Leader == s.ReplicaID {
		values["still_leads"] = 1
	}
}
