package main

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/election"
)

// This file is also compiled into the benchmark of an earlier release: see buildRevision. So it registers its own orders,
// and uses only what that benchmark declares too.

// restartEvery is how long the key that restarts runs each time.
const restartEvery = 200 * time.Millisecond

// A meteredSpread is a spread that a pod without keys runs on demand.
type meteredSpread struct {
	stop            func() error // nil while no spread runs
	isRestarting    atomic.Bool
	terms, restarts atomic.Int64
}

func init() {
	m := new(meteredSpread)
	systemOrders["spread start"] = m.startTurn
	systemOrders["spread stop"] = m.stopTurn
	systemOrders["spread restart"] = m.restartTurn
	systemOrders["spread cost"] = m.costTurn
}

// startTurn joins the spread of o.Locks keys with the prefix o.Name.
func (m *meteredSpread) startTurn(_ context.Context, s system, o order, _ map[string]float64) error {
	p := s.(*podSystem)
	keys := tenants(o.Locks)
	list := func(context.Context) ([]string, error) { return keys, nil }
	lead := func(ctx context.Context, key string, _ *election.Term) error {
		m.terms.Add(1)
		p.record(key, true /* began */)
		defer p.record(key, false /* began */)
		for key == keys[0] && ctx.Err() == nil {
			wait(ctx, restartEvery)
			if m.isRestarting.Load() {
				m.restarts.Add(1)
				return nil
			}
		}
		<-ctx.Done()
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- election.Spread(ctx, p.node, o.Name, list, lead) }()
	m.stop = func() error {
		cancel()
		return <-ended
	}
	return nil
}

// stopTurn leaves the spread, as a pod does that is told to stop.
func (m *meteredSpread) stopTurn(context.Context, system, order, map[string]float64) error {
	if m.stop == nil {
		return nil
	}
	err := m.stop()
	m.stop = nil
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// restartTurn lets the function of the first key return again and again, for the time o.For.
func (m *meteredSpread) restartTurn(ctx context.Context, _ system, o order, _ map[string]float64) error {
	m.isRestarting.Store(true)
	defer m.isRestarting.Store(false)
	wait(ctx, o.For)
	return ctx.Err()
}

// costTurn reports the totals since the start of the process.
func (m *meteredSpread) costTurn(_ context.Context, _ system, _ order, values map[string]float64) error {
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	values["allocated_bytes"] = float64(memory.TotalAlloc)
	values["terms"] = float64(m.terms.Load())
	values["restarts"] = float64(m.restarts.Load())
	if spent, ok := processorTime(); ok {
		values["cpu_s"] = spent.Seconds()
	}
	return nil
}
