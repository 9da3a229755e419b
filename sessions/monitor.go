package sessions

import "time"

// A Monitor runs on the leader and finds the sessions that were not renewed for a whole lease, which is 80% of their
// TTL: see Lease. The Monitor is not replicated: it measures from when this process applied each renewal, on this
// process's clock. Every replica records renewals, so that it is ready to become leader.
//
// The leader proposes each Expiry that the Monitor returns as a log entry. The entry names the last renewal that the
// Monitor saw, and Registry.Expire ignores it if there has been a later one.
//
// A parameter or field named replica identifies any process: it is a replica ID, or the number of a client (a process
// without a replica).
type Monitor struct {
	// Stall is the threshold for detecting a stall. If more time passes between two scans (calls of Look), the Monitor
	// assumes that its own process was stalled. Renewals may then be waiting to be applied, so every session gets a
	// full lease, counted from the late scan.
	Stall time.Duration

	renewals map[uint64]renewalRecord // last renewal applied, by replica ID or client number
	leading  bool
	since    time.Time // no lease is counted from before this time
	lastScan time.Time // time of the last call of Look
}

type renewalRecord struct {
	epoch, renewal uint64
	at             time.Time
}

// An Expiry is a proposal to end the sessions of one process that were not renewed for a whole lease: each session s
// with s.TTL <= Expiry.TTL. A client that has no sessions left is removed as well. The proposal takes effect only if
// Renewal is still the process's last renewal.
type Expiry struct {
	Replica, Epoch, Renewal uint64        // the process (replica ID or client number), its incarnation, and the number of its last renewal
	TTL                     time.Duration // longest TTL whose lease has run out
}

// Renewed records that this process applied a renewal at time now.
func (m *Monitor) Renewed(replica, epoch, renewal uint64, now time.Time) {
	if m.renewals == nil {
		m.renewals = make(map[uint64]renewalRecord)
	}
	m.renewals[replica] = renewalRecord{epoch, renewal, now}
}

// Forgotten notifies m that Registry.Forget has removed a client. It deletes the client's last renewal.
func (m *Monitor) Forgotten(client uint64) { delete(m.renewals, client) }

// RenewedAt returns when the last renewal of the given process was applied locally. ok is false if none is recorded for
// that epoch.
func (m *Monitor) RenewedAt(replica, epoch uint64) (at time.Time, ok bool) {
	n, ok := m.renewals[replica]
	return n.at, ok && n.epoch == epoch
}

// Lead starts a term of leadership. Every session gets a full lease from now.
func (m *Monitor) Lead(now time.Time) {
	m.leading, m.since, m.lastScan = true, now, now
}

// Follow ends a term of leadership. Look returns nothing until Lead is called again.
func (m *Monitor) Follow() { m.leading = false }

// Look scans the registry for sessions whose lease has run out at time now. It returns an Expiry for each process that
// has any, sorted by replica ID or client number. Call it at intervals shorter than Stall.
func (m *Monitor) Look(now time.Time, registry *Registry) []Expiry {
	if !m.leading {
		return nil
	}
	if now.Sub(m.lastScan) > m.Stall {
		m.since = now
	}
	m.lastScan = now

	var due []Expiry
	for p := range registry.Processes() {
		from := m.since
		n, known := m.renewals[p.Replica]
		if known && n.epoch == p.Epoch && n.renewal == p.Renewal && n.at.After(from) {
			from = n.at
		}
		if ttl, ok := longestExpiredTTL(p, now.Sub(from)); ok {
			due = append(due, Expiry{p.Replica, p.Epoch, p.Renewal, ttl})
		}
	}
	return due
}

// longestExpiredTTL returns the longest TTL among the expired sessions of p, and whether there are any. idle is the
// time that p has gone without a renewal. A client's own TTL counts too, once all its sessions have expired.
func longestExpiredTTL(p *Process, idle time.Duration) (longest time.Duration, ok bool) {
	due := 0
	for _, s := range p.sessions {
		if idle >= Lease(s.TTL) { // the rest of the TTL leaves time for an election
			longest = max(longest, s.TTL)
			due++
		}
	}
	if isClient := p.TTL > 0; isClient && due == len(p.sessions) && idle >= Lease(p.TTL) {
		return max(longest, p.TTL), true
	}
	return longest, due > 0
}
