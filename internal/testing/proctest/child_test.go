//go:build linux

package proctest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// maxChildLife ends a child that its parent forgot.
const maxChildLife = 5 * testenv.Patience

// A role is the options of a child's replica.
type role struct {
	ID            uint64
	Address, Dir  string
	Cluster       string // "" for the default
	Members       map[uint64]string
	Join          bool
	TTL, Election time.Duration
	Snapshots     uint64 // entries between two; 0 for the default
	Level         byte   // that its version speaks; 0 for the newest

	Peers  []string // with these, ID is only its place in the list, from 1
	Listen string
	Groups int
	Trap   string // see trapWriter
}

// An order is a call that a child is to make.
type order struct {
	Number  int
	Do      string
	Name    string
	Timeout time.Duration
	TTL     time.Duration // acquire: of a session of its own; 0 for the process's

	Dead, Replica uint64 // replace
	Address       string // replace
}

// An answer is what became of it.
type answer struct {
	Number int
	Err    string        `json:",omitempty"`
	Token  fencing.Token // acquire, watch
	Called time.Duration // before the call
	At     time.Duration // when it returned; busy: when the hold was last trusted

	Leader uint64 // status
	Level  int    // status: the feature level in force
	Levels []int  // members: what each replica speaks at most, by id

	Replica uint64            // status
	Health  quorumlock.Health // status
	Voters  []uint64          // status: of the first group, as far as it knows
	Groups  []raft.Membership // groups

	Grants int      // tally: how often a lock was had
	Losses []string // tally: what was lost, or refused

	Trusted time.Duration // last words: until when this process relies on what it holds

	HoldErr, CtxErr string        // watch: at the first look after the pause
	Pause           time.Duration // watch: how long this process stood still
}

// playRole is the child.
func playRole(text string) int {
	life := maxChildLife
	if os.Getenv(testenv.LongVar) != "" {
		life = time.Hour
	}
	time.AfterFunc(life, func() { os.Exit(3) })
	var r role
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	c := &child{holds: make(map[string]*quorumlock.Hold), out: json.NewEncoder(os.Stdout)}
	options := quorumlock.Options{
		ReplicaID: r.ID, Address: r.Address, Dir: r.Dir, Members: r.Members, Join: r.Join, Cluster: r.Cluster,
		SessionTTL: r.TTL, ElectionTimeout: r.Election, Logger: testenv.Logger(nil), OnFatal: c.lastWords,
	}
	if r.Peers != nil {
		options.ReplicaID, options.Peers, options.Listen, options.Groups = 0, r.Peers, r.Listen, r.Groups
		options.Logger = trapLogger(r)
		probe.SkipGrace(&options)
	}
	probe.Tune(&options, r.Level, r.Snapshots)
	n, err := quorumlock.Open(options)
	if err != nil {
		c.say(answer{Err: err.Error()})
		return 2
	}
	c.n = n
	in := json.NewDecoder(bufio.NewReader(os.Stdin))
	for {
		var o order
		if err := in.Decode(&o); err != nil {
			if err != io.EOF {
				fmt.Fprintln(os.Stderr, err)
			}
			return 0 // as a crash would: nothing is closed
		}
		go c.obey(o, boottime.Now())
	}
}

type child struct {
	n     *quorumlock.Node
	mu    sync.Mutex // guards the rest
	holds map[string]*quorumlock.Hold
	out   *json.Encoder

	grants int
	losses []string
}

func (c *child) obey(o order, called time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), o.Timeout)
	defer cancel()
	a := answer{Number: o.Number, Called: called}
	err := c.do(ctx, o, &a)
	if a.At == 0 {
		a.At = boottime.Now()
	}
	if err != nil {
		a.Err = err.Error()
	}
	c.say(a)
}

func (c *child) say(a answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.out.Encode(a) // a parent that is gone reads nothing
}

// lastWords are an answer that nobody asked for.
func (c *child) lastWords(err error) {
	a := answer{Err: err.Error(), At: boottime.Now()}
	c.mu.Lock()
	for _, h := range c.holds {
		a.Trusted = max(a.Trusted, boottime.Now()+h.Remaining())
	}
	c.mu.Unlock()
	c.say(a)
}

// harms are orders that hurt the process itself.
var harms = map[string]func(o order) error{}

func (c *child) do(ctx context.Context, o order, a *answer) error {
	switch o.Do {
	case "ready":
		return c.n.Ready(ctx)
	case "acquire":
		h, err := c.acquire(ctx, o)
		a.At = boottime.Now()
		if err != nil {
			return err
		}
		a.Token = h.Token()
		c.mu.Lock()
		c.holds[o.Name] = h
		c.mu.Unlock()
		return nil
	case "release":
		return c.hold(o.Name).Release(ctx)
	case "validate":
		h := c.hold(o.Name)
		return errors.Join(h.Err(), h.Validate(ctx))
	case "watch":
		return c.watch(ctx, c.hold(o.Name), a)
	case "busy":
		return c.busy(ctx, c.hold(o.Name), a)
	case "shutdown":
		return c.n.Shutdown(ctx)
	case "status":
		s := c.n.Status()
		a.Leader, a.Level = s.Groups[0].Leader, s.Level
		a.Replica, a.Health, a.Voters = s.ReplicaID, s.Health, slices.Sorted(maps.Keys(s.Voters))
		a.Health.Replicas = nil // their errors cannot be decoded
		return nil
	case "groups":
		return c.groups(ctx, a)
	case "members":
		all, err := c.n.Admin().Members(ctx)
		for _, m := range all {
			a.Levels = append(a.Levels, m.MaxLevel)
		}
		return err
	case "replace":
		return c.n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: o.Dead, ID: o.Replica, Address: o.Address})
	case "load":
		return c.load(ctx, o.Name)
	case "tally":
		c.mu.Lock()
		defer c.mu.Unlock()
		a.Grants, a.Losses = c.grants, c.losses
		return nil
	}
	if harm := harms[o.Do]; harm != nil {
		return harm(o)
	}
	return errors.New("no such order")
}

func (c *child) acquire(ctx context.Context, o order) (*quorumlock.Hold, error) {
	if o.TTL == 0 {
		return c.n.Acquire(ctx, o.Name)
	}
	s, err := c.n.OpenSession(ctx, quorumlock.TTL(o.TTL))
	if err != nil {
		return nil, err
	}
	return s.Acquire(ctx, o.Name)
}

func (c *child) hold(name string) *quorumlock.Hold {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.holds[name]
}

// watch looks at the hold all the time until the process has stood still for so long that it
// is lost, and tells what the first look after that shows.
func (c *child) watch(ctx context.Context, h *quorumlock.Hold, a *answer) error {
	held, cancel := h.Context(ctx)
	defer cancel()
	a.Token = h.Token()
	for last := a.Called; ; { // it may be stopped before this goroutine has run
		// The process may be stopped at any place here, so the clock is read last.
		looked := errors.Join(h.Err(), held.Err())
		now := boottime.Now()
		if pause := now - last; pause > time.Second {
			hold, ended := h.Err(), held.Err()
			a.Pause, a.HoldErr, a.CtxErr = pause, fmt.Sprint(hold), fmt.Sprint(ended)
			if hold != nil || ended != nil {
				return nil
			}
		} else if looked != nil {
			return fmt.Errorf("lost without a pause: %w", looked)
		}
		last = now
		time.Sleep(time.Millisecond)
	}
}

// busy keeps this process at work on a single processor, so that whatever else it has to
// do is done late, until the hold is lost. The answer tells when it was last trusted.
func (c *child) busy(ctx context.Context, h *quorumlock.Hold, a *answer) error {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var over atomic.Bool
	defer over.Store(true)
	// Long ago: the machine may have stood still since the lock was acquired, so that no look finds it trusted.
	a.At = 1
	for range 30 { // each runs for 10 ms
		go func() {
			for !over.Load() {
			}
		}()
	}
	for ctx.Err() == nil {
		now := boottime.Now() // if it is trusted at the look, so it was a moment before
		if h.Err() != nil {
			return nil
		}
		a.At = now
		runtime.Gosched()
	}
	return errors.New("the hold was not lost")
}
