package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// A Status is what one replica knows of the cluster and of its own process, without asking
// the others.
type Status struct {
	ReplicaID uint64            // or the number of this client: see sessions.IsClient
	Epoch     uint64            // number of this incarnation of the replica's process
	Ready     bool              // this replica can lock: see Node.Ready. It ends with HealthNoMajority
	Health    Health            // how far the cluster is from losing its majority
	Groups    []GroupStatus     // of each Raft group, in order
	Voters    map[uint64]string // addresses of the replicas that have a vote
	Sessions  int               // of this process
	Holds     int               // of this process, until the cluster has freed them; a hold on names in several groups counts in each
	Waits     int               // acquires of this process that the cluster has not answered yet, likewise
	Warnings  []string          // conditions that need attention: voters are missing, the loss of one zone would take the majority, ElectionTimeout differs between replicas, a job cannot be claimed because a clock was ahead
	Level     int               // the feature level in force, as seen here: a replica that does not support it stops
	MaxLevel  int               // the highest feature level that this version supports
	Err       error             // why this node has failed or ended, or nil
	// Unreachable are replicas to which a connection failed within the last minute, and
	// why: a host that is down, or a wrong certificate. Replicas that were not dialled in
	// that time are missing. Ids under which two processes run, neither of which the log
	// names yet, are included.
	Unreachable map[uint64]error
	// Certificate is until when this replica's TLS certificate is valid; zero without TLS.
	Certificate time.Time
	// Client reports that this process has no replica: see package remote. Link is the replica through which it locks,
	// or 0 while it has none. What else only a replica knows is zero then, above all Voters, and of Groups all but the
	// leader and its term.
	Client bool
	Link   uint64

	// Deprecated: Use Groups[0].
	Leader, Term, Applied uint64
	// Deprecated: Use Voters.
	Members map[uint64]string
	// Deprecated: Use the sum of Locks in Groups.
	Locks int
	// Deprecated: Use the largest Token in Groups.
	Token fencing.Token
}

// A GroupStatus is what a replica knows about one Raft group.
type GroupStatus struct {
	Leader  uint64        // the leader, as far as this replica knows; 0 for none
	Term    uint64        // of that leader
	Applied uint64        // index of the last log entry applied here
	Locks   int           // names that are held or waited for
	Token   fencing.Token // the last one that the group granted, as seen here
	Waiting int           // places that are taken in wait queues
	Grants  uint64        // locks that were granted to any process since this replica started
	Queued  uint64        // requests of any process that had to wait since then
	// Snapshot is the index of the newest snapshot on this replica's disk, or 0. There is one for about each 100,000 entries.
	Snapshot   uint64
	SnapshotAt time.Time // when this process last wrote or loaded a snapshot; zero if it has not
}

// A Health says how far the cluster is from losing its majority. A follower knows it from the leader.
type Health struct {
	Level     HealthLevel
	Summary   string          // the reason in one sentence: who is missing, and why
	Since     time.Time       // since when it has been no better; zero if it is well, or if that is unknown
	Voters    int             // replicas with a vote
	Reachable int             // of these
	Spare     int             // how many more of them may be lost before nothing can be locked
	Replicas  []ReplicaHealth // the voters, in the order of their ids; none on a client
}

// A HealthLevel is the first thing to know of a Health. Its text is a label of metrics.
type HealthLevel string

const (
	HealthOK         HealthLevel = "ok"          // all voters are reachable
	HealthStarting   HealthLevel = "starting"    // this replica cannot lock yet
	HealthDegraded   HealthLevel = "degraded"    // voters are missing, and the loss of one more is survived
	HealthCritical   HealthLevel = "critical"    // voters are missing, and the loss of one more is not survived
	HealthNoMajority HealthLevel = "no majority" // nothing can be locked
	HealthFailed     HealthLevel = "failed"      // this node has ended: see Status.Err
)

// String returns the level and the reason.
func (h Health) String() string { return string(h.Level) + ": " + h.Summary }

// A ReplicaHealth says whether a replica with a vote takes part.
type ReplicaHealth struct {
	ID          uint64
	Address     string
	Reachable   bool
	LastContact time.Time // when it was heard last; zero if not since this replica started, or if unknown
	Err         error     // why connections to it fail; nil if unknown
}

// Status returns what this replica knows. It asks no other replica and does not block, so
// it may be out of date.
func (n *Node) Status() Status {
	health := n.health()
	s := Status{
		Health: health, Ready: n.ready() && health.Level != HealthNoMajority, Groups: make([]GroupStatus, len(n.groups)),
		Voters: maps.Clone(n.groups[0].engine.Members()), Unreachable: n.host.Unreachable(), MaxLevel: int(n.opts.level),
	}
	if slices.Contains([]HealthLevel{HealthDegraded, HealthCritical, HealthNoMajority}, health.Level) {
		s.Warnings = append(s.Warnings, health.String())
	}
	if n.opts.certificates != nil {
		s.Certificate = n.opts.certificates.Until()
	}
	for _, risk := range n.risks(s.Voters) {
		s.Warnings = append(s.Warnings, risk.what)
	}
	s.Warnings = append(s.Warnings, n.starvedJobs()...)
	for i, g := range n.groups {
		of := &s.Groups[i]
		of.Leader, of.Term = g.engine.Leader()
		of.Snapshot = g.engine.Snapshotted()
		g.fsm.view(func(state lockfsm.View) {
			of.Applied, of.Locks, of.Token, of.SnapshotAt = g.fsm.applied, state.Locks(), state.Token(), g.fsm.saved
			of.Waiting, of.Grants, of.Queued = state.Waiting(), g.fsm.seen[lockfsm.Granted], g.fsm.seen[lockfsm.Queued]
			if level := int(state.Level()); i == 0 || level < s.Level {
				s.Level = level
			}
		})
	}
	if n.up != nil {
		s.Voters, s.Client, s.Link = nil, true, n.up.behind()
	}
	s.fillDeprecated()
	s.Holds, s.Waits = n.inUse()
	if n.fast != nil {
		for slot := range n.fast.using {
			if c := n.fast.using[slot].Load(); c != nil {
				holds, waits := c.inUse()
				s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
			}
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	s.ReplicaID, s.Epoch, s.Sessions, s.Err = n.self.Replica, n.self.Epoch, len(n.sessions), n.failed
	return s
}

func (n *Node) inUse() (holds, waits int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.claimsLocked()
}

// A ClientInfo describes a client: a process without a replica, which locks through one. See package remote.
type ClientInfo struct {
	ID        uint64        // its number, which its sessions have as their Replica
	Owner     string        // of its first session; empty while it has none
	Replica   uint64        // through which it speaks; 0 if this replica has not heard that yet
	LinkedAt  time.Time     // since when, as seen here; zero if this replica started later
	TTL       time.Duration // after which it is forgotten unless it is renewed
	RenewedAt time.Time     // when this replica applied its last renewal; zero if unknown
	Sessions  int
	Holds     int // strict names that it holds; Node.Sessions shows the fast ones
	Waits     int // places that it has in wait queues
}

// Clients returns the clients that the cluster knows, in the order of their numbers. It is linearizable but for what
// concerns links, and its errors are those of Describe.
func (n *Node) Clients(ctx context.Context) ([]ClientInfo, error) {
	if n.up != nil {
		return fetch[[]ClientInfo](ctx, n, question{What: askClients}, n.groups...)
	}
	live, err := n.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	all := n.groups[0].describeClients()
	for _, s := range live {
		i, found := slices.BinarySearchFunc(all, s.Replica, func(c ClientInfo, id uint64) int { return cmp.Compare(c.ID, id) })
		if !found {
			continue
		}
		c := &all[i]
		c.Owner = cmp.Or(c.Owner, s.Owner)
		c.Sessions, c.Holds, c.Waits = c.Sessions+1, c.Holds+s.Holds, c.Waits+s.Waits
	}
	return all, nil
}

// linkedLocked notes through which replica a client speaks. n.mu is held.
func (g *group) linkedLocked(client, to uint64) {
	if g.index > 0 {
		return // the first group knows all
	}
	if g.linked == nil {
		g.linked = make(map[uint64]linkedTo)
	}
	now, known := g.linked[client]
	if !known {
		g.rememberLocked(client)
	}
	if known && now.to != to {
		now.since = g.n.clk.Now().Round(0)
	}
	now.to = to
	g.linked[client] = now
}

// describeClients tells which clients the group knows, without their sessions.
func (g *group) describeClients() (all []ClientInfo) {
	g.fsm.view(func(state lockfsm.View) {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		for p := range state.Registry().Processes() {
			if !wire.IsClient(p) {
				continue
			}
			l := g.linked[p.Replica]
			if self := g.n.self.Replica; g.n.served[p.Replica] != nil && l.to != self {
				l = linkedTo{to: self} // the others are told in a moment
			}
			c := ClientInfo{ID: p.Replica, TTL: p.TTL, Replica: l.to, LinkedAt: l.since}
			if renewed, ok := g.monitor.RenewedAt(p.Replica, p.Epoch); ok {
				c.RenewedAt = renewed.Round(0)
			}
			all = append(all, c)
		}
	})
	return all
}

// claimsLocked is how many acquisitions of this process there are, those that are being given
// up or back too.
func (n *Node) claimsLocked() (holds, waits int) {
	for _, g := range n.groups {
		for _, p := range g.sessions {
			for c := range p.claims.all() {
				if c.granted() {
					holds++
				} else {
					waits++
				}
			}
		}
	}
	return holds, waits
}

// insides are for tests.
func (n *Node) insides() (in lab.Insides) {
	n.mu.Lock()
	holds, waits := n.claimsLocked()
	in.Idle = holds+waits == 0
	for _, g := range n.groups {
		in.Idle = in.Idle && g.proposer.empty() && len(g.proposer.sent) == 0
	}
	n.mu.Unlock()
	for _, g := range n.groups {
		g.fsm.view(func(state lockfsm.View) {
			in.Groups = append(in.Groups, lab.State{Applied: g.fsm.applied, Bytes: string(state.Bytes())})
		})
	}
	return in
}

// patience is how long nothing must be heard of a replica until it counts as lost: longer than an election and a restart of
// its process take.
func (n *Node) patience() time.Duration { return max(3*n.opts.ElectionTimeout, 3*time.Second) }

// voters looks at the replicas with a vote. They count as lost if nothing was heard of them for as long as patience says, or for an
// election timeout if connections to them fail. n.mu is not held.
func (n *Node) voters() (all []ReplicaHealth) {
	if n.up != nil {
		return nil // a client does not know them
	}
	voters, now := n.groups[0].engine.Members(), n.clk.Now().Round(0)
	ids := slices.Sorted(maps.Keys(voters))
	contacts := n.host.LastContacts(ids)
	for _, id := range ids {
		c := contacts[id]
		r := ReplicaHealth{ID: id, Address: voters[id], Err: c.Err}
		if c.Ago >= 0 {
			r.LastContact = now.Add(-c.Ago)
			r.Reachable = c.Ago < n.opts.ElectionTimeout || c.Err == nil && c.Ago < n.patience()
		} else { // it may be slower to start
			r.Reachable = c.Err == nil || n.ready() && n.age() < n.patience()
		}
		all = append(all, r)
	}
	return all
}

// health is what Status says. n.mu is not held.
func (n *Node) health() Health {
	silence, now := n.silence(), n.clk.Now().Round(0)
	h := assess(n.voters(), n.ready(), silence >= n.patience() || n.quorumContext().Err() != nil, now.Add(-silence), now)
	switch err := n.err(); {
	case err != nil:
		h.Level, h.Summary = HealthFailed, err.Error()
	case n.up != nil && h.Level == HealthOK:
		h.Summary = fmt.Sprintf("locks through replica %d", n.up.behind())
	case n.up != nil:
		h.Summary = "no replica answers this client"
		if outage := n.outage.Load(); outage != nil {
			h.Summary = outage.Health.Summary
		}
	case h.Voters == 0:
		h.Summary = n.unadded()
	}
	return h
}

// unadded says what a replica waits for that knows no member by the log.
func (n *Node) unadded() string {
	text := fmt.Sprintf("waiting to be added: call AddReplica(ctx, %d, %q) on a member", n.opts.ReplicaID, n.opts.Address)
	down := n.host.Unreachable()
	for _, id := range slices.Sorted(maps.Keys(down)) {
		text += fmt.Sprintf("; replica %d: %s", id, peer.Printable(down[id].Error()))
	}
	return text
}

// noQuorum is ErrNoQuorum with who is missing. n.mu is not held.
func (n *Node) noQuorum() error {
	if n.up != nil || n.opts.slot != nil {
		return n.lastOutage()
	}
	now := n.clk.Now().Round(0)
	h := assess(n.voters(), true, true, now.Add(-n.silence()), now)
	if h.Voters == 0 {
		h.Summary = n.unadded()
	}
	return &NoQuorumError{h}
}

// miss notes what a client is told of who is missing, or "".
func (n *Node) miss(missing string) {
	var outage *NoQuorumError
	if missing != "" {
		outage = &NoQuorumError{Health{Level: HealthNoMajority, Summary: missing}}
	}
	n.outage.Store(outage)
}

// noteOutage looks whether a leader answers, and tells the clients of this replica who is missing.
func (n *Node) noteOutage() {
	var outage *NoQuorumError
	if n.silence() >= n.patience()/2 { // at two looks in a row
		errors.As(n.noQuorum(), &outage)
	}
	before := n.outage.Swap(outage)
	if outage == nil && before == nil || outage != nil && before != nil &&
		slices.EqualFunc(outage.Health.Replicas, before.Health.Replicas, func(a, b ReplicaHealth) bool { return a.ID == b.ID && a.Reachable == b.Reachable }) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.groups[0].tellLeaderLocked()
}

// news is the level at which a client logs that its link changes. Without a majority no link lasts, and healthLoop says why.
// Links to slots are many, and their end matters only if a session is lost.
func (n *Node) news(level slog.Level) slog.Level {
	if n.opts.chained || n.silence() >= n.patience() {
		return slog.LevelDebug
	}
	return level
}

// assess says what follows from the voters: ready is whether this replica ever was, and silent whether it has missed a leader
// for long, since when.
func assess(voters []ReplicaHealth, ready, silent bool, since, now time.Time) Health {
	lost := slices.DeleteFunc(slices.Clone(voters), func(r ReplicaHealth) bool { return r.Reachable })
	slices.SortStableFunc(lost, func(a, b ReplicaHealth) int { return a.LastContact.Compare(b.LastContact) })
	h := Health{Replicas: voters, Voters: len(voters), Reachable: len(voters) - len(lost)}
	majority := min(h.Voters/2+1, h.Voters)
	h.Spare = max(h.Reachable-majority, 0)
	h.Summary = fmt.Sprintf("%d of %d voters reachable", h.Reachable, h.Voters)
	survives := fmt.Sprintf(", the loss of %d more is survived", h.Spare)
	if h.Spare == 0 {
		survives = ", the loss of one more is not survived"
	}
	switch {
	case !ready && (!silent || h.Voters == 0):
		h.Level, survives = HealthStarting, ""
	case h.Reachable < majority:
		h.Level, h.Since, survives = HealthNoMajority, lost[h.Voters-majority].LastContact, ""
	case silent:
		h.Level, h.Since, survives = HealthNoMajority, since, ", but no leader answers"
	case len(lost) == 0:
		h.Level = HealthOK
	case h.Spare > 0:
		h.Level, h.Since = HealthDegraded, lost[0].LastContact
	default:
		h.Level, h.Since = HealthCritical, lost[h.Voters-majority-1].LastContact
	}
	h.Summary += survives
	for _, r := range lost {
		h.Summary += "; " + r.describe(now)
	}
	return h
}

// describe says what is wrong with a replica that is lost.
func (r *ReplicaHealth) describe(now time.Time) string {
	text := fmt.Sprintf("replica %d at %s", r.ID, peer.Printable(r.Address))
	switch ago := now.Sub(r.LastContact).Round(time.Second); {
	case r.LastContact.IsZero() && r.Err == nil:
		text += " not heard yet"
	case !r.LastContact.IsZero() && ago > 0:
		text += fmt.Sprintf(" not heard for %v", ago)
	}
	if r.Err != nil {
		text += ": " + peer.Printable(r.Err.Error())
	}
	return text
}

// silence is for how long a group has had no leader, or none that hears a majority, as far as anyone has looked.
func (n *Node) silence() time.Duration {
	now := n.age()
	if n.hearsLeaders() {
		n.heard.Store(int64(now))
	}
	return now - time.Duration(n.heard.Load())
}

// healthLoop logs which voters are lost and come back, and at growing intervals that there is no majority.
func (n *Node) healthLoop() {
	patience := n.patience()
	lost, waiting := make(map[uint64]bool), make(map[uint64]bool)
	pause, next := patience, time.Duration(0)
	for before := n.age(); n.later(patience / 3); before = n.age() {
		if n.age()-before > patience && !n.later(n.opts.ElectionTimeout) { // this process was stopped, and the others could not be heard
			return
		}
		if n.up == nil {
			n.noteOutage()
		}
		h := n.health()
		if h.Level == HealthNoMajority || h.Level == HealthStarting && h.Voters == 0 && n.age() >= patience {
			if n.age() >= next {
				n.warnNoMajority(&h)
				next, pause = n.age()+pause, min(2*pause, 10*time.Minute)
			}
			continue
		}
		if next > 0 && h.Level != HealthStarting {
			n.log.Info("a majority answers again")
			next, pause = 0, patience
		}
		if h.Level == HealthStarting {
			continue // the others may be slower to start
		}
		for _, r := range h.Replicas {
			switch {
			case !r.Reachable && !lost[r.ID]:
				n.log.Warn("replica lost", "replica", r.ID, "health", h.String())
			case r.Reachable && lost[r.ID]:
				n.log.Info("replica back", "replica", r.ID, "health", h.String())
			}
			lost[r.ID] = !r.Reachable
		}
		n.tellWaiting(waiting)
	}
}

// tellWaiting logs, once for each, which replicas have met this one and are no members.
func (n *Node) tellWaiting(told map[uint64]bool) {
	members, met := n.groups[0].engine.Members(), n.host.Elections()
	maps.DeleteFunc(met, func(id uint64, _ time.Duration) bool {
		_, votes := members[id]
		return votes || told[id]
	})
	if len(met) == 0 {
		return
	}
	ctx, cancel := n.clk.WithTimeout(n.ctx, n.opts.ElectionTimeout)
	defer cancel()
	m, err := n.groups[0].engine.Membership(ctx)
	if err != nil {
		return // the next look finds them too
	}
	for id := range met {
		if told[id] = true; m.Member(id) == nil && !m.Removed[id] {
			n.log.Info("a replica waits to be added: call AddReplica", "replica", id, "address", n.host.Places()[id])
		}
	}
}

func (n *Node) warnNoMajority(h *Health) {
	text := "nothing can be locked"
	if n.up != nil {
		n.log.Warn(text, "health", h.String())
		return
	}
	if !n.ready() && h.Voters > 0 {
		text += ": start the other replicas; if their addresses changed, set Contacts"
	}
	n.log.Warn(text, "replica", n.opts.ReplicaID, "health", h.String())
}
