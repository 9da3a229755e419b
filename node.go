package quorumlock

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Node is this process's replica of the cluster, and the way to its locks. It is safe for
// concurrent use. Open starts it; Shutdown or Close ends it.
type Node struct {
	opts   Options
	clk    clock.Clock
	trust  trustClock
	log    *slog.Logger
	host   raft.Host
	groups []*group
	self   sessions.ID // replica and epoch of this incarnation; Seq 0

	// Every call reads these, and none takes mu for it. They lie far from mu, which comes from
	// another processor's cache each time.
	own      atomic.Pointer[Session]       // the node's own
	counting atomic.Bool                   // stats is there
	start    time.Time                     // just before it was opened
	up       *uplink                       // nil but for a client
	fast     *fastTier                     // nil for what is a part of it
	quotas   *quotas                       // nil if there are none
	kept     keptLocks                     // that linger; mu guards every change
	answers  sync.Pool                     // see newAnswer; of this node, since a test's bubble has its own channels
	starved  sync.Map                      // the tick that was warned of, by the name of its job
	heard    atomic.Int64                  // see silence
	outage   atomic.Pointer[NoQuorumError] // who is missing, as noteOutage saw it last or the replica behind the link said
	quorum   *quorumMonitor                // nil but for a replica

	ctx     context.Context // ends when the node closes
	stop    context.CancelFunc
	open    context.Context // ends when Close begins
	leave   context.CancelFunc
	loops   sync.WaitGroup
	closing sync.Once
	closed  chan struct{} // closed when Close has done all it does
	bell    bell          // for those who watch
	work    chan *group   // for senders that are idle
	wanted  chan struct{} // has a token when renewals are to be looked at again
	led     chan struct{} // has a token when this replica came to lead
	moved   chan struct{} // has a token when the members may have changed
	left    chan struct{} // has a token when another replica has said goodbye
	indexes listIndexes   // of names, while somebody lists

	// mu guards all below. The table in docs/ARCHITECTURE.md has the order of all locks: a
	// state machine's is taken before it, never after, and the engine is never called with it held.
	mu                    sync.Mutex
	failed                error    // why this node can do nothing any more
	draining              bool     // Shutdown has begun: no new sessions
	opening               *opening // of the own session, while it is under way
	resting               int      // senders that have nothing to do
	storage               [16]byte // of its directory
	restored              string   // sum of the backup from which the cluster was bootstrapped
	sessions              map[uint64]*Session
	served                map[uint64]*served    // clients whose links end here
	showing               sync.Mutex            // held while one of them is shown the state for the first time; taken before all others
	hosted                map[uint64]*hostedUse // sessions of other languages that were served here, by client
	linked                int                   // how many there are, with those that are not known yet
	relayed               int                   // links of clients to slots of the fast tier that this replica passes on
	guests                map[string]*guest     // to whom they belong
	acquaintances         acquaintances         // clients that the state does not have
	complaints            rate.Sometimes        // about clients
	metered               link.Meter            // of links
	lastSession, lastHold uint64                // the last numbers given out
	stats                 *stats                // nil while nobody has asked for them
}

// An uplink is what a client has in place of a replica: a link to one, and after that ends to another.
type uplink struct {
	n       *Node
	dial    link.Dial
	jitter  *jitter
	log     *slog.Logger
	hello   hello
	begun   link.Stream // that of the first welcome
	client  sessions.ID // as it was then
	home    *home       // its cluster; nil for a client of a slot
	cluster string      // of a client of a slot: the name of the slot's table
	moved   bool        // the cluster is another one than before
	// What a former incarnation held. Of unsure ones nobody can say how much of their MaxHold is left.
	inherited, unsure []*Hold
	release           func()     // gives its identity free; may be nil
	sending           sync.Mutex // held while a frame is sent

	// mu is taken after n.mu.
	mu        sync.Mutex
	stream    atomic.Pointer[link.Stream] // nil while there is none; read without mu
	replica   uint64                      // at the other end
	greeted   time.Duration               // how long it took to make the link
	since     time.Duration
	asked     uint64
	questions map[uint64]chan answer
}

// A served is a client that has its link to this replica.
type served struct {
	n         *Node
	caller    *link.Caller
	gate      *link.Gate // nil if it may do everything
	id        sessions.ID
	hello     hello
	first     uint64 // from where its incarnation counts, if it can be resumed
	stream    link.Stream
	ahead     chan []byte // gets the frame after the hello; nil unless that is being read
	ctx       context.Context
	end       context.CancelCauseFunc
	under     chan struct{}         // has a token for each proposal under way
	questions chan struct{}         // and for each question
	late      chan struct{}         // and for each request that waits for a decision
	streams   map[uint64]*answering // questions with many answers, by number; of who reads alone, as the next one
	passed    time.Duration         // when a renewal was passed on last
	listing   sync.Mutex            // held while a list is read for it
	work      sync.WaitGroup
	body      []byte // of whoever sends: room for notices
	near      bool   // it is in this process

	// guarded by n.mu
	out      []outgoing
	sent     []outgoing      // room for the next ones
	spare    outgoing        // room for the next notices
	writing  bool            // somebody sends them
	size     int             // about how many bytes wait in out
	shown    []bool          // by group: it was shown the state, and is told what follows
	batch    []uint64        // by group: the last one that was applied, as it was told
	renewals []passedRenewal // by group
	idle     int             // how many of its batches had no effect since the last one that had
	tally
}

// A group is one Raft group of the cluster, as this process has it: a log with the
// state that it makes, and what is under way to it from here. Each name belongs to
// one group, for good, and so its tokens grow.
type group struct {
	n       *Node
	index   int
	fsm     *lockFSM
	engine  raft.Engine
	changes changes       // for those who watch
	booted  chan struct{} // closed once this incarnation has begun in the log
	ready   chan struct{} // closed once it may ask for anything

	// n.mu guards all below, and is taken after the state machine's lock.
	leader, term uint64
	termCtx      context.Context // ends when another leader is known
	termStop     context.CancelFunc
	monitor      sessions.Monitor
	timers       timers
	calls        calls
	proposer     proposer
	sessions     map[uint64]*groupSession // of this process's sessions, by number
	senders      int                      // that are at work
	pushes       bool                     // who holds n.mu calls push afterwards
	heartbeat    heartbeat
	told         *wire.Notice          // of a client: the effect that is applied
	resending    bool                  // of a client: it is about to send again what is under way
	verdicts     map[omitted]*verdict  // of a client: on what was left out of batches
	inherited    bool                  // of a client: it has seen what a former incarnation has left
	clients      relay                 // what it has to say for clients
	blockers     map[string]*HeldError // what clients are told of locks that an entry did not give them
	linked       map[uint64]linkedTo   // of the first group: through which replicas clients speak
	renewing     <-chan struct{}       // closed by what acknowledges the renewal under way; nil if none is

	holdingBack []uint64 // who was told to hold the feature level back; of levelLoop alone
	// Of leaderLoop alone: closed when the last proposal of each kind has had its answer.
	expiring, pairing chan struct{}
}

// A Session owns locks in this process. When it ends, by Close, with the process, or
// because it could not be renewed, all its locks are freed together. It is safe for
// concurrent use.
//
// The node renews its sessions by itself. Most programs use only the node's own session.
type Session struct {
	n     *Node
	id    sessions.ID
	ttl   time.Duration
	owner string

	maxWaits uint64   // places in queues that it may have
	remote   bool     // its holder is not in this process
	whole    *Session // of one in a slot of the fast tier: which it stands for; nil for the node's own

	done    chan struct{}
	settled chan struct{} // closed once the cluster has opened or refused it
	ended   chan struct{} // closed once the cluster has ended it too

	// trusted is until when the session can be relied on, by the trust clock.
	trusted atomic.Int64

	// guarded by n.mu
	state    sessionState
	inGroups []*groupSession    // by group; nil where it was never needed
	left     int                // parts that the cluster has not ended
	former   bool               // a former incarnation may still rely on it
	cause    error              // why it is over
	timer    *clock.Timer       // wakes at the next moment at which trust may be in doubt
	troubled bool               // trust was in doubt since the last renewal
	warned   bool               // a goroutine calls OnJeopardy
	warnFor  time.Time          // what it is to tell next; zero for nothing
	quota    []usage            // of the quotas that are per session
	inSlots  map[*Node]*Session // what it is in slots of the fast tier, by this process's clients of them
}

type sessionState uint8

const (
	sessionOpening sessionState = iota
	sessionOpen
	sessionOver
)

// A groupSession is what there is of a session in one group. All of it is guarded by n.mu.
type groupSession struct {
	*Session
	g      *group
	opened bool          // the group has opened it
	gone   bool          // the group has ended it
	batch  uint64        // the batch that carries its opening; 0 until it is sent
	until  time.Duration // until when it can be relied on, by the trust clock
	claims claimTable    // every acquisition of which something may be left
}

// An opening is the node's own session on its way, for all who wait for it.
type opening struct {
	done chan struct{}
	s    *Session
	err  error
}

// A Hold is a granted lock, until it is released or lost. It is safe for concurrent use.
//
// A hold by itself does not protect a store: a process can be stopped between its last
// check of Err and its write, for longer than its lease. Pass Token to the store with each
// write, and let the store refuse an older one; see package fencing.
type Hold struct{ claim }

// A YieldRequest is a request to give a lock up, by Admin.RequestYield.
type YieldRequest struct{ Audit }

// A claim is one acquisition of this process, from the request until nothing of it is left
// in the cluster. claim.go has its states, and every change of them.
type claim struct {
	session *groupSession
	name    string // of several, the first
	seq     uint64 // which acquisition of its process
	now     atomic.Uint32

	// Guarded by n.mu, until the call that acquires has had its answer.
	wait   bool
	waited bool   // it has waited in the queue
	rule   uint16 // by which its quotas are found; 0 for none
	limit  uint32
	given  bool          // it was given back
	batch  uint64        // the batch that carries it; 0 until it is sent
	told   chan struct{} // gets a token for the one call that waits: while it is asked for, of the answer; then, of the release
	token  fencing.Token // if granted; of several names, the largest
	at     time.Duration // when it was asked for, and then when it was granted, as stats count it

	asides *asides                  // nil while nobody asked for any; guarded by n.mu
	more   atomic.Pointer[holdMore] // nil for a plain lock, about which nothing was asked
}

// asides are what few look at of a hold: each is made when it is first asked for.
type asides struct {
	done     chan struct{} // closed when it is held no more
	freed    chan struct{} // closed when the cluster has freed it, for all but the first who waits
	contexts map[*holdContext]struct{}
	err      error      // why it was refused or lost
	queued   *HeldError // of a client: who had the lock when it was queued
}

// A holdContext is a context whose Err does not wait for a timer.
type holdContext struct {
	context.Context
	h   *Hold
	end context.CancelCauseFunc
}

// holdMore is what a hold has beside an exclusive lock on one name. What the first
// part says is not changed once the hold was handed out; the rest is guarded by
// n.mu.
type holdMore struct {
	asked  bool     // it was asked for with more than a plain acquire can say
	names  []string // all of them, in order
	tokens []fencing.Token
	slots  []int
	acquireOptions
	until time.Duration // by the trust clock, when MaxHold ends for the holder; 0 for never

	missing int // names that were not granted yet
	timer   *clock.Timer
	yield   chan YieldRequest

	parts []*Hold // of a set: see split
	whole *claim  // the set that this hold is a part of
}

// A proposer is what this process says to the cluster, in numbered batches. Calls
// that are under way at one moment share a batch, which is one log entry. A batch
// is sent until it is known to have been applied, and the state machine applies
// each number once and in order, so a command is never lost, repeated or
// overtaken.
type proposer struct {
	urgent   []wire.Command // what gives something back: it goes first, and is never withdrawn
	asks     []wire.Command // calls, and openings of sessions
	acquires []*claim
	last     uint64            // number of the last batch made
	sent     map[uint64]*batch // batches under way
	spare    *batch            // to a slot, that was applied: the next one uses its room
	wake     func()            // is called when there is something to send

	// What was withdrawn before it was sent stays in its queue until it is half of it,
	// so that to withdraw takes no search.
	unwanted                     func(*wire.Command) bool // whether nobody waits for it any more
	idleAsks, idleAcquires       int                      // how many of each queue were withdrawn
	said, packed, applied, owing uint64                   // urgent commands, ever: see owe
	progress                     chan struct{}            // if a caller waits: closed when a batch was applied
}

// A batch is a batch under way.
type batch struct {
	speaker        sessions.ID // the incarnation that made it
	number         uint64
	commands       []wire.Command
	urgent         int           // how many of them are no acquires: the first ones
	through        uint64        // how many urgent commands are in it and in those before it
	made           time.Duration // when: see Node.age
	tried, counted bool          // sent before; counted by stats
	settled        chan struct{} // closed once it is known to have been applied; nil for a batch to a slot
}

// A heartbeat is how this process shows that it lives: numbered renewals, each with
// the moment before it was sent. All sessions of the process live by it.
type heartbeat struct {
	last   uint64        // number of the last renewal made
	sent   [256]renewal  // the last ones made; one that is older than these is not counted when it comes
	acked  uint64        // number of the last renewal acknowledged
	since  time.Duration // when that one was sent
	span   time.Duration // of a client of a slot: for how long it may rely on the owner from then on
	pushed time.Duration // of such a client: when a batch was a renewal last, as Node.age counts,
	wall   int64         // and in Unix milliseconds, since to read that clock each time takes long
	news   chan struct{} // closed, and made anew, at each acknowledgement
}

type renewal struct {
	number uint64
	at     time.Duration // by the trust clock, before it was sent
}

// calls are what was asked of the cluster beside locks and sessions, and has had no
// answer yet. n.mu guards them.
type calls struct {
	last  uint64
	under map[uint64]*pendingCall // by number
}

// A pendingCall was asked, and has had no answer yet.
type pendingCall struct {
	command wire.Command
	batch   uint64     // the batch that carries it; 0 until it is sent
	answer  chan reply // has room for the one answer; nil for a hosted session's call whose caller has gone
	refused error      // by a replica, before it came into the log
}

// timers are when the times that run are over, as this replica counts: from when
// it applied what began them. Every replica keeps one; the leader's is acted on.
type timers struct {
	at   map[lockfsm.TimeID]*timer
	next timerHeap
}

type timer struct {
	id    lockfsm.TimeID
	at    time.Time
	place int // in the heap
}

// timerHeap is a heap of them, the earliest first.
type timerHeap []*timer

// An Admin administers the cluster through one of its replicas: members, leaders, backups,
// and the locks of others. Node.Admin returns it. It is safe for concurrent use. Once its
// node is closed, its calls return ErrClosed.
//
// Each call takes effect for the whole cluster, and can be made on any replica. When ctx
// ends first, a call returns at once with an error that matches ctx's error. Its change may
// still take effect a moment later, and repeating the call is harmless.
type Admin struct{ n *Node }

// err returns why the node can do nothing any more, or nil.
func (n *Node) err() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failed
}

// later waits for d, or until one of the channels closes; it reports whether the
// node goes on.
func (n *Node) later(d time.Duration, or ...<-chan struct{}) bool {
	t := n.clk.Timer(d)
	defer t.Stop()
	var a, b <-chan struct{}
	if len(or) > 0 {
		a = or[0]
	}
	if len(or) > 1 {
		b = or[1]
	}
	select {
	case <-t.C:
	case <-a:
	case <-b:
	case <-n.ctx.Done():
	}
	return n.ctx.Err() == nil
}

// A bell rings for all who wait for a change in any group. The zero bell is ready.
type bell struct{ rung atomic.Pointer[chan struct{}] } // nil while nobody waits

// A reply is the answer to a call.
type reply struct {
	why  lockfsm.Cause
	hold uint64 // on behalf of a hosted session: the claim that it was about; of reserved tokens: the last one
}

// A usage is how much of a quota is used.
type usage struct {
	claims, waiters int
	tokens          *rate.Limiter // nil if there is no rate
	credit          int           // tokens that were taken in advance
}

// A claimTable has the claims of a session in a group by their numbers. These only grow, and most claims
// are gone soon: so each has its place in a ring, at its number. One that is still there when a newer one
// needs its place moves to a map. The ring grows with the claims there are, and not with the numbers between
// the oldest and the newest.
type claimTable struct {
	ring []*claim          // its length is a power of two
	old  map[uint64]*claim // whose places newer ones have
	n    int               // in both
}

// A hostedUse is what a replica counts of a hosted session that it has served, until the session ends. n.mu guards all of it.
type hostedUse struct {
	tally
	opened bool                     // here
	over   bool                     // it has ended
	calls  map[string][]*hostedCall // that are under way here, by the name that they want
}

// A guest is to whom the clients belong that share their bounds: see link.Caller. n.mu guards all of it.
type guest struct {
	name       string
	links      int
	relayed    int // links to slots
	served     int // hosted sessions that were served here
	opened     int // of these, those that were opened here
	enrolments *rate.Limiter
	quotas     *quotas // nil if there are none

	most  int           // locks, waits and sessions that its clients may have, all together
	spare int           // how many more they may ask for until these are counted again
	again time.Duration // not before
}

// A tally is what a client has that counts for the quotas of its guest. Node.mu guards it, and its methods need that.
type tally struct {
	guest   *guest
	quotas  *quotas       // nil if there are none
	own     *groupSession // has the use of those that are for each client
	claims  map[omitted]*claim
	fresh   []omitted      // of which nothing was heard
	applied map[int]uint64 // by group: the last batch whose effects were followed

	full error // why the guest gets none of the locks that a client's last entry asked for, or nil; its link alone uses this
}

// An answering is a question of a client that has many answers.
type answering struct {
	s        *served
	question question
	ctx      context.Context
	end      context.CancelFunc
	room     chan struct{} // has a token for each answer that may be sent
}
