package server

import (
	"slices"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session/quota"
)

// Only tests use this file. It is not a test file, because the tests in nodetest are another package.

// A TenantUsage is what a replica counts for the clients and lock-service sessions of one tenant.
type TenantUsage struct {
	Links       int
	Quotas      []struct{ Claims, Waiters int } // the use of each quota that they share
	Enrollments *rate.Limiter
}

// ProbeTenants returns the tenants of a replica, by name.
func ProbeTenants(srv *Replica) map[string]TenantUsage {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	all := make(map[string]TenantUsage)
	for name, g := range srv.tenants.AllLocked() {
		u := TenantUsage{Links: g.ConnectedClients, Enrollments: g.EnrollmentLimiter}
		for _, use := range g.Quotas.Usage(slices.Values([]quota.Account{})) {
			u.Quotas = append(u.Quotas, struct{ Claims, Waiters int }{use.Holds, use.Waiters})
		}
		all[name] = u
	}
	return all
}

// ProbeLimitTenants sets how many locks, waits and sessions each current tenant of a replica may have.
func ProbeLimitTenants(srv *Replica, most int) {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	for _, g := range srv.tenants.AllLocked() {
		g.SetLimitLocked(most)
	}
}

// ProbeOpenQueries returns the queries of a replica's open response streams.
func ProbeOpenQueries(srv *Replica) (kept []protocol.Query) {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	for _, cc := range srv.conns {
		for _, a := range cc.streamingQueries {
			kept = append(kept, a.query)
		}
	}
	return kept
}

// ProbeLongestQueue returns the bytes in the longest outbox or queue of responses.
func ProbeLongestQueue(srv *Replica) (longest int) {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	for _, cc := range srv.conns {
		longest = max(longest, cc.outboxBytes)
		if cc.reads != nil && cc.reads.flow != nil {
			for _, queue := range cc.reads.flow.queues {
				longest = max(longest, len(queue))
			}
		}
	}
	return longest
}
