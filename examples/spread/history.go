package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// A term is the time for which one worker ran a tenant. All workers share the machine's clock.
type term struct {
	worker, token uint64
	start, end    time.Time // end is zero while it runs
}

func (t term) runsOn(worker uint64) bool { return t.worker == worker && t.end.IsZero() }

// A history has the terms of each tenant, in the order in which they started.
type history map[string][]term

func (h history) start(r report) {
	h[r.Tenant] = append(h[r.Tenant], term{worker: r.worker, token: r.Token, start: r.Time})
	// The reports of two workers can arrive in either order.
	slices.SortFunc(h[r.Tenant], func(a, b term) int { return a.start.Compare(b.start) })
}

func (h history) stop(r report) {
	for i, t := range h[r.Tenant] {
		if t.runsOn(r.worker) {
			h[r.Tenant][i].end = r.Time
		}
	}
}

// stopAll ends the terms of a worker that was killed, and so could not log their ends.
func (h history) stopAll(worker uint64, at time.Time) {
	for tenant := range h {
		h.stop(report{Time: at, Tenant: tenant, worker: worker})
	}
}

// share returns the tenants that a worker runs.
func (h history) share(worker uint64) (share []string) {
	for _, tenant := range tenants {
		if slices.ContainsFunc(h[tenant], func(t term) bool { return t.runsOn(worker) }) {
			share = append(share, tenant)
		}
	}
	return share
}

// owner returns the worker on which a tenant has started last.
func (h history) owner(tenant string) uint64 { return h[tenant][len(h[tenant])-1].worker }

// allRun reports whether each tenant runs on just one of the workers.
func (h history) allRun(workers []uint64) bool {
	var running []string
	for _, worker := range workers {
		running = append(running, h.share(worker)...)
	}
	slices.Sort(running)
	return slices.Equal(running, slices.Sorted(slices.Values(tenants)))
}

// audit returns the violations: terms of a tenant that overlap, and tokens that do not grow.
func (h history) audit() error {
	var violations []error
	for tenant, terms := range h {
		for i := 1; i < len(terms); i++ {
			earlier, later := terms[i-1], terms[i]
			if earlier.end.IsZero() || earlier.end.After(later.start) {
				violations = append(violations, fmt.Errorf("%s ran in workers %d and %d at once", tenant, earlier.worker, later.worker))
			}
			if later.token <= earlier.token {
				violations = append(violations, fmt.Errorf("the token of %s did not grow: %d, then %d", tenant, earlier.token, later.token))
			}
		}
	}
	return errors.Join(violations...)
}
