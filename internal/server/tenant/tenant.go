package tenant

import (
	"iter"
	"maps"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// EnrollmentsPerSecond is how many new clients a tenant may enroll (register) per second. EnrollmentBurst is how
	// many it may enroll at once.
	EnrollmentsPerSecond, EnrollmentBurst = 512, 4096
	// defaultLimit is the total of holds, waits and sessions that a tenant's clients may have through one replica. A
	// tenant-wide quota with an empty prefix raises the limit, if its Holds is higher.
	defaultLimit = 1 << 22
)

// A Tenant is a set of callers that share their limits: Go clients, and sessions of the lock service, which serves
// clients in other languages. See link.Caller. The Registry's Mu guards all fields.
type Tenant struct {
	ConnectedClients   int // connections of the tenant's clients
	SlotLinks          int // connections of the tenant's clients to slots (shards) of the fast tier
	SessionsServedHere int // live lock-service sessions that have made a call here, wherever they were opened
	SessionsOpenedHere int // those that were opened here, plus those being opened here

	EnrollmentLimiter *rate.Limiter // limits new clients and lock-service sessions
	Quotas            *quota.Set    // nil if there are none

	name      string
	clients   map[sessions.ID]struct{} // the clients that count toward limit
	limit     int                      // the maximum total of holds, waits and sessions
	budget    int                      // how much the clients may request before the next recount
	nextCount time.Duration            // the earliest time of the next recount, by the Registry's LeaseClock
}

// AddClientLocked starts to count a client toward the tenant's limit. The caller must hold the Registry's Mu, as for all
// methods whose name ends in Locked.
func (t *Tenant) AddClientLocked(id sessions.ID) { t.clients[id] = struct{}{} }

// RemoveClientLocked undoes AddClientLocked.
func (t *Tenant) RemoveClientLocked(id sessions.ID) { delete(t.clients, id) }

// SetLimitLocked sets how many holds, waits and sessions the tenant's clients may have in total.
func (t *Tenant) SetLimitLocked(limit int) { t.limit, t.budget, t.nextCount = limit, 0, 0 }

func (t *Tenant) idle() bool {
	return t.ConnectedClients+t.SlotLinks+t.SessionsServedHere+t.SessionsOpenedHere == 0
}

// A Registry holds the tenants of one replica, or of one slot of the fast tier.
type Registry struct {
	*proc.Env    // the node's environment: its mutex Mu and its clocks
	local        *local.State
	limitDivisor int
	tenants      map[string]*Tenant // guarded by Env.Mu
}

// NewRegistry returns an empty registry. limitDivisor is the number of slots that share a tenant's limit, or 1 on a replica.
func NewRegistry(ls *local.State, limitDivisor int) *Registry {
	return &Registry{Env: ls.Env, local: ls, limitDivisor: limitDivisor, tenants: make(map[string]*Tenant)}
}

// GetLocked returns the tenant of a caller, and creates it if necessary.
func (r *Registry) GetLocked(c *link.Caller) *Tenant {
	tenantName := c.Guest() // Guest returns the tenant's name: the caller's certificate name, or else its host
	if t := r.tenants[tenantName]; t != nil {
		return t
	}
	quotas, _ := c.Quotas.([]locktype.Quota)
	t := &Tenant{
		name: tenantName, EnrollmentLimiter: rate.NewLimiter(EnrollmentsPerSecond, EnrollmentBurst), Quotas: quota.New(r.Now, quotas),
		clients: make(map[sessions.ID]struct{}),
	}
	limit := defaultLimit / r.limitDivisor
	for _, q := range quotas {
		if q.Prefix == "" && !q.PerSession {
			limit = max(limit, q.Holds)
		}
	}
	t.SetLimitLocked(limit)
	r.tenants[tenantName] = t
	r.RemoveIfIdleLocked(t) // the caller may yet be rejected, and then nothing else would remove the tenant
	return t
}

// AllLocked yields the tenants by name.
func (r *Registry) AllLocked() iter.Seq2[string, *Tenant] { return maps.All(r.tenants) }

// RemoveIfIdleLocked removes a tenant that has no connections or sessions here. It defers the removal until the
// tenant's rate limiter has refilled, so that a client cannot reset the limiter by reconnecting.
func (r *Registry) RemoveIfIdleLocked(t *Tenant) {
	if !t.idle() {
		return
	}
	r.Clock.AfterFunc(EnrollmentBurst/EnrollmentsPerSecond*time.Second, func() {
		r.Mu.Lock()
		defer r.Mu.Unlock()
		if t.idle() && r.tenants[t.name] == t {
			delete(r.tenants, t.name)
		}
	})
}

// CountTowardLimit takes n holds, waits or sessions from the tenant's budget, or returns an error if they would exceed
// its limit. The state is recounted only when the budget is used up, at most once a second, so an acquire costs almost
// nothing.
func (r *Registry) CountTowardLimit(t *Tenant, n int) error {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	if now := r.LeaseClock(); t.budget < n && now >= t.nextCount {
		clients := slices.Collect(maps.Keys(t.clients))
		r.Mu.Unlock()
		used := r.count(clients)
		r.Mu.Lock()
		t.budget, t.nextCount = t.limit-used, now+time.Second
	}
	if t.budget < n {
		// Report the limit as a quota on holds: Bound says which kind of limit was hit, and Names how much was requested.
		return &locktype.QuotaError{Quota: locktype.Quota{Holds: t.limit}, Bound: locktype.QuotaHolds, Names: n}
	}
	t.budget -= n
	return nil
}

// count returns the total number of holds, waits and sessions of the given clients.
func (r *Registry) count(clients []sessions.ID) (used int) {
	for _, g := range r.local.Groups {
		g.Machine.View(func(state lockfsm.View) {
			for _, id := range clients {
				clientNumber := id.Replica // the field holds a client's number here: clients and replicas share one ID space
				if record := state.Registry().Process(clientNumber, id.Epoch); record != nil {
					for s := range record.Sessions() {
						holds, waits := state.Counts(s.ID)
						used += 1 + holds + waits
					}
				}
			}
		})
	}
	return used
}
