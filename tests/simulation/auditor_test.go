package simulation

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lockfsmtest"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An auditor sees each entry of one group when it is committed, before any replica applies it. It keeps a state of its own, with
// which it compares the replicas' snapshots and what Describe shows. It records the log's holds and the fate of slots.
type auditor struct {
	w *world

	mu          sync.Mutex // taken before the world's
	index       int
	broken      bool
	fsm         *lockfsm.FSM
	witness     *lockfsmtest.Checker
	holds       map[string]map[lockfsmtest.ClaimKey]*LogHold // by name
	shown       map[string][]shownAt                         // what Describe may show of each name, and from when on
	sums        map[int]uint64                               // of snapshots, by index
	hash        maphash.Seed
	latest      []byte // snapshot that a replica made
	at          int    // its index
	slots       [len(slotNames)]slotState
	slotChanges [len(slotNames)]*Fault // the latest of each slot
	leads       map[uint64]moment
	renewals    map[sessions.ID]renewalAt // by process
	slotOwners  map[sessions.ID]bool      // the processes that have ever owned a slot

	// What the real engine must keep, and the simulated log does by construction.
	entries map[uint64]uint64 // hashes, by the engine's index
	last    uint64            // the highest of these
	leaders map[uint64]uint64 // by term
}

type shownAt struct {
	index int
	text  string
}

// snapshotEvery is how often, in entries, snapshots are compared.
const snapshotEvery = 48

func (w *world) newAuditor(restored bool) *auditor {
	a := &auditor{w: w, fsm: lockfsm.New(wire.Version), witness: lockfsmtest.NewChecker(objector{}), hash: maphash.MakeSeed(),
		holds: map[string]map[lockfsmtest.ClaimKey]*LogHold{}, shown: map[string][]shownAt{}, sums: map[int]uint64{}, leads: map[uint64]moment{},
		entries: map[uint64]uint64{}, leaders: map[uint64]uint64{}, renewals: map[sessions.ID]renewalAt{}, slotOwners: map[sessions.ID]bool{}}
	if restored { // it knows only lock delays that it has seen begin
		a.witness = nil
	}
	return a
}

// An objector stands for the test where a failed check is to be recorded.
type objector struct{ testing.TB }

type objection string

func (objector) Helper()                      {}
func (objector) Name() string                 { return "simulation" }
func (objector) Errorf(f string, args ...any) { panic(objection(fmt.Sprintf(f, args...))) }
func (objector) Fatalf(f string, args ...any) { panic(objection(fmt.Sprintf(f, args...))) }
func (objector) FailNow()                     { panic(objection("failed")) }

// judge records the first objection of a check. a.mu is held.
func (a *auditor) judge(check func()) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case objection:
			a.broken = true
			text := string(r)
			if _, after, ok := strings.Cut(text, "Error:"); ok { // testify's trace comes first
				text = after
			}
			a.w.surprise("after entry %d: %s", a.index, strings.Join(strings.Fields(text), " "))
		default:
			panic(r)
		}
	}()
	if !a.broken {
		check()
	}
}

// applying commits an entry of the real engine when the first replica applies it, and checks that all others apply the same.
func (a *auditor) applying(e raft.Entry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch sum := maphash.Bytes(a.hash, e.Cmd); {
	case e.Index > a.last:
		a.last, a.entries[e.Index] = e.Index, sum
		a.commitLocked(bytes.Clone(e.Cmd))
	case a.entries[e.Index] != sum:
		a.w.surprise("replicas apply different entries at index %d", e.Index)
	}
}

func (a *auditor) commit(bundle []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.commitLocked(bundle)
}

func (a *auditor) commitLocked(bundle []byte) {
	a.index++
	for _, entry := range wire.Unbundle(nil, bundle) {
		var e wire.Entry
		if err := wire.DecodeEntry(entry, &e); err != nil {
			a.w.surprise("a node wrote %x: %v", entry, err)
		}
		effects := slices.Clone(a.fsm.Apply(entry))
		for i := range effects {
			effects[i].Name = strings.Clone(effects[i].Name)
		}
		if slices.ContainsFunc(effects, func(x lockfsm.Effect) bool { return x.Kind == lockfsm.Resumed }) {
			a.witness = nil // it does not know that resumed holds get new tokens
		}
		a.noteRenewals(effects)
		a.noteRevokedSlots(effects)
		if a.witness != nil {
			a.judge(func() { a.witness.Entry(&e, effects, a.fsm) })
		}
	}
	for slot := range slotNames {
		a.noteSlot(slot)
	}
	for _, name := range a.w.Names {
		if !isFast(name) {
			a.noteName(name)
		}
	}
	if a.index%snapshotEvery == 0 {
		a.judge(func() { lockfsm.Check(objector{}, a.fsm) })
		a.sums[a.index] = maphash.Bytes(a.hash, a.fsm.View().Bytes())
	}
}

// A renewalAt is the last renewal of a process, and when it was committed.
type renewalAt struct {
	number uint64
	at     moment
}

func (a *auditor) noteRenewals(effects []lockfsm.Effect) {
	for _, x := range effects {
		if process := (sessions.ID{Replica: x.Session.Replica, Epoch: x.Session.Epoch}); x.Kind == lockfsm.Renewed {
			a.renewals[process] = renewalAt{x.N, a.w.now()}
		} else if x.Kind == lockfsm.Granted && slices.Contains(slotNames[:], x.Name) {
			a.slotOwners[process] = true
		}
	}
}

// noteRevokedSlots keeps the owner of a slot from being blamed for a loss that RaiseTokens has caused. Its clean Shutdown
// would otherwise void that fault.
func (a *auditor) noteRevokedSlots(effects []lockfsm.Effect) {
	for _, x := range effects {
		if slot := slices.Index(slotNames[:], x.Name); slot >= 0 && x.Kind == lockfsm.Lost && x.Cause == lockfsm.CauseRevoked {
			a.slots[slot].life = ""
		}
	}
}

// A slotState is what the log says of the lock of a slot.
type slotState struct {
	owner   sessions.ID
	life    string // of the owner
	delayed bool
}

// noteSlot records the changes of a slot's owner. One that is lost has not been heard for up to five election timeouts, and its
// lock delay lasts for four.
func (a *auditor) noteSlot(slot int) {
	var now slotState
	if q := a.fsm.View().Queue(slotNames[slot]); q != nil {
		now.delayed = len(q.Delays()) > 0
		for c := range q.Holders() {
			now.owner = c.Session
			if s := a.fsm.View().Registry().Session(c.Session); s != nil {
				now.life = s.Owner
			}
		}
	}
	w, was := a.w, a.slots[slot]
	if a.slots[slot] = now; now == was {
		return
	}
	f := &Fault{Kind: slotMoved, From: w.now(), To: w.now() + w.Election, Slot: slot}
	if now.delayed {
		f.Kind, f.From, f.To, f.Life = slotLost, w.now()-w.atMost(5*w.Election), w.now()+5*w.Election, was.life
	}
	w.note(func() { w.history.Faults = append(w.history.Faults, f) })
	a.slotChanges[slot] = f
}

// prolongSlotDelays accounts for a new leader. If that replica has restarted during a lock delay, it counts the whole delay again.
func (a *auditor) prolongSlotDelays() {
	w := a.w
	for slot, state := range a.slots {
		if state.delayed {
			w.note(func() { a.slotChanges[slot].To = w.now() + 5*w.Election })
		}
	}
}

var slotNames = [...]string{"fast tier/0", "fast tier/1", "fast tier/2", "fast tier/3", "fast tier/4", "fast tier/5", "fast tier/6", "fast tier/7"}

// noteName records which holds of a name have begun and ended, and what Describe may show of it now.
func (a *auditor) noteName(name string) {
	w, state, text := a.w, a.fsm.View(), ""
	former, present := a.holds[name], map[lockfsmtest.ClaimKey]*LogHold{}
	if q := state.Queue(name); q != nil {
		text = queueText(q)
		for c := range q.Holders() {
			key, session := lockfsmtest.ClaimKey{Session: c.Session, Hold: c.Seq}, state.Registry().Session(c.Session)
			if c.Is(queue.Leaving) || session == nil {
				continue
			}
			if present[key] = former[key]; former[key] == nil {
				present[key] = &LogHold{Name: name, Owner: session.Owner, From: w.now(), To: never}
				w.note(func() { w.history.LogHolds = append(w.history.LogHolds, present[key]) })
			}
		}
	}
	for key, h := range former {
		if present[key] == nil {
			w.note(func() { h.To = w.now() })
		}
	}
	a.holds[name] = present
	if was := a.shown[name]; len(was) == 0 || was[len(was)-1].text != text {
		a.shown[name] = append(was, shownAt{a.index, text})
	}
}

func queueText(q *queue.Queue) string {
	var b strings.Builder
	for c := range q.Holders() {
		fmt.Fprintln(&b, c.Session, c.Seq, c.Mode, c.Token, c.Slots, c.Value, c.Is(queue.Leaving))
	}
	for c := range q.Waiters() {
		fmt.Fprintln(&b, c.Session, c.Seq, "waits", c.Permits, c.Value)
	}
	return b.String()
}

func infoText(info quorumlock.LockInfo) string {
	var b strings.Builder
	for _, h := range info.Holders {
		fmt.Fprintln(&b, h.Session, h.Hold, h.Mode, h.Token, h.Slots, h.Value, h.Released)
	}
	for _, x := range info.Waiters {
		fmt.Fprintln(&b, x.Session, x.Hold, "waits", x.Permits, x.Value)
	}
	return b.String()
}

// expectShown is called before a Describe. It returns a check that the result was the state at some moment of the call.
func (w *world) expectShown(l *life, name string) func(quorumlock.LockInfo) {
	c := read(w, &w.cluster)
	a := c.auditors[shard.GroupOf(name, w.Groups)]
	a.mu.Lock()
	defer a.mu.Unlock()
	from := max(len(a.shown[name])-1, 0)
	return func(info quorumlock.LockInfo) {
		a.mu.Lock()
		defer a.mu.Unlock()
		got, states := infoText(info), a.shown[name][from:]
		if len(states) > 0 && c == read(w, &w.cluster) && !slices.ContainsFunc(states, func(s shownAt) bool { return s.text == got }) {
			w.surprise("%s describes %q as %q, and during the call it was %+v", l.Name, name, got, states)
		}
	}
}

func (a *auditor) led(replica uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.leads[replica] = a.w.now()
	a.prolongSlotDelays()
	a.w.finish(a.w.begin(newLeader, "", fmt.Sprint(kindReplica, replica)), 0)
}

// ledIn is led for the real engine, and checks that a term has one leader.
func (a *auditor) ledIn(replica, term uint64) {
	a.mu.Lock()
	first := a.leaders[term]
	a.leaders[term] = replica
	a.mu.Unlock()
	switch first {
	case 0:
		a.led(replica)
	case replica:
	default:
		a.w.surprise("replicas %d and %d lead in term %d", first, replica, term)
	}
}

// asked checks that no leader ends a session before it has led for a whole lease: nobody could renew it while nobody led.
// For the session of a slot's owner, that lease counts from the commit of the renewal that the expiry names.
func (a *auditor) asked(replica uint64, entry []byte) {
	var e wire.Entry
	if wire.DecodeEntry(entry, &e) != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range e.Commands {
		ttl, led := time.Duration(c.TTL)*time.Millisecond, a.w.now()-a.leads[replica]
		if c.Op != wire.Expire || led >= a.w.atLeast(sessions.Lease(ttl)) {
			continue
		}
		process := sessions.ID{Replica: c.Replica, Epoch: c.Epoch}
		switch last := a.renewals[process]; {
		case !a.slotOwners[process] || ttl > 5*a.w.Election:
			a.w.surprise("replica %d ends sessions with a TTL of %v after it has led for %v", replica, ttl, led)
		case last.number == c.Renewal && a.w.now()-last.at < a.w.atLeast(sessions.Lease(ttl)):
			a.w.surprise("replica %d ends the session of a slot's owner %v after its last renewal", replica, a.w.now()-last.at)
		}
	}
}

// reached compares a replica's state with the auditor's. The replica marks its snapshot here, and writes it once it has gone on.
func (a *auditor) reached(r *simlog.Replica, index int) {
	if r.Marked != nil {
		write, at := r.Marked, r.MarkedAt
		r.Marked = nil
		var b bytes.Buffer
		err := write(&b, nil)
		a.mu.Lock()
		if err != nil || maphash.Bytes(a.hash, b.Bytes()) != a.sums[at] {
			a.w.surprise("the snapshot of replica %d at entry %d differs (%v)", r.Id, at, err)
		} else if at > a.at {
			a.latest, a.at = b.Bytes(), at
		}
		a.mu.Unlock()
	}
	if index%snapshotEvery == 0 {
		r.Marked, r.MarkedAt = r.M.Snapshot(), index
	}
}

// donor returns the snapshot that a lagging replica is sent.
func (a *auditor) donor() (snapshot []byte, entries int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.latest, a.at
}
