package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/election"
)

const (
	// Every reportInterval, each key reports its load, which varies at random by up to loadNoise.
	reportInterval = time.Second
	loadNoise      = 0.3
	// noiseReports is the number of reports for which a variation lasts. A shorter one would average out in each sample.
	noiseReports = 10
)

// zipfLoad returns the load of a key, as a part of that of the heaviest key, whose rank is 0.
func zipfLoad(rank int) float64 { return 1 / float64(rank+1) }

// A loadedSpread is a spread whose keys report a load, but do no work.
type loadedSpread struct {
	mu    sync.Mutex
	terms map[string]*election.Term
}

func init() {
	l := &loadedSpread{terms: make(map[string]*election.Term)}
	systemOrders["load start"] = l.startTurn
	systemOrders["load report"] = l.reportTurn
	systemOrders["load call"] = l.callTurn
}

// startTurn joins the spread of o.Locks keys, until the process ends.
func (l *loadedSpread) startTurn(ctx context.Context, s system, o order, _ map[string]float64) error {
	p := s.(*podSystem)
	list := func(context.Context) ([]string, error) { return tenants(o.Locks), nil }
	lead := func(ctx context.Context, key string, term *election.Term) error {
		l.mu.Lock()
		l.terms[key] = term
		l.mu.Unlock()
		err := p.lead(ctx, key, term)
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.terms, key)
		return err
	}
	go func() { _ = election.Spread(ctx, p.node, tenantPrefix, list, lead) }() // the parent notices keys that do not run
	return nil
}

// reportTurn lets the keys report from now on. o.Names has them by rank, and the first has o.Rate units in each report.
// Progress ignores a rate of 0, so pods without loads pay for the same loop.
func (l *loadedSpread) reportTurn(ctx context.Context, _ system, o order, _ map[string]float64) error {
	units := make(map[string]int, len(o.Names))
	go func() {
		ticks := time.Tick(reportInterval)
		for report := 0; ctx.Err() == nil; report++ {
			if report%noiseReports == 0 {
				for rank, key := range o.Names {
					units[key] = int(o.Rate * zipfLoad(rank) * (1 + loadNoise*(2*rand.Float64()-1)))
				}
			}
			<-ticks
			l.mu.Lock()
			for key, term := range l.terms {
				term.Progress(units[key])
			}
			l.mu.Unlock()
		}
	}()
	return nil
}

// callTurn times o.Locks calls of Progress, which o.Callers callers make on one term.
func (l *loadedSpread) callTurn(_ context.Context, _ system, o order, values map[string]float64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, term := range l.terms {
		spent, err := timeCallers(o.Callers, func(int) error {
			for range o.Locks / o.Callers {
				term.Progress(1)
			}
			return nil
		})
		values["call_cpu_ns"] = float64(spent) / float64(o.Locks)
		return err
	}
	return errors.New("the pod has no key")
}
