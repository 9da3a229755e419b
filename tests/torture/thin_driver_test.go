//go:build unix

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A driver is a process with one thin client: testdata/thin.py or testdata/thin.mjs. It reads a driverConfig and then
// driverOrders, and writes driverReports: JSON values, one a line. Spans are in milliseconds, and moments in
// nanoseconds of machineTime since Begin. Orders run concurrently, and each but "leave" ends with a report "done".

const python, node = "python", "node"

var languages = []string{python, node}

var tracebacks = regexp.MustCompile(`Traceback \(most recent call last\)`)

// clientsVar names a directory to use in place of clients/, to see that the scenarios fail for a broken copy.
const clientsVar = "QUORUMLOCK_TEST_CLIENTS"

type driverConfig struct {
	Begin         int64 `json:",string"`
	Name          string
	Replicas      []string // default: the proxy
	TTL           int64
	Bearer        string
	CA, Cert, Key string // paths
}

// forever is the Timeout of a wait without limit.
const forever = -1

type driverOrder struct {
	// Do is one of:
	//   - lock: enter a block, and call check() in it again and again
	//   - leave: leave the block of Op
	//   - stop: send SIGSTOP to the own process, and after SIGCONT check all holds at once
	//   - describe, claim, close: the client's calls
	Do   string
	Op   uint64
	Name string

	Timeout        int64
	Shared         bool
	Limit, Permits int
	LockDelay      int64
	Value          string
	Passive        bool // never call check()
	Task           bool // Python: use "async with"

	Planned int64 // claim: seconds since 1970
}

type driverReport struct {
	Op       uint64
	What     string // grant; look: check() passed between At and Till; lost: it raised; aborted: the signal did; done
	At, Till int64
	Error    thinError

	Token   string // grant
	Slots   []int
	Lock    thinLock // describe
	Claimed bool     // claim
	Checked int      // stop: how many holds
	Passed  []uint64 // stop: those for which check() did not raise
}

// The classes of the clients' errors.
const (
	noError          = ""
	heldError        = "HeldError"
	lostError        = "LostError"
	unavailableError = "UnavailableError"
	invalidError     = "InvalidError"
	deniedError      = "DeniedError"
	refusedError     = "RefusedError"
	closedError      = "ClosedError"
)

type thinError struct {
	Type, Text, Reason, Holder string
	Waiters                    int
}

type thinLock struct {
	Name             string
	Limit            int
	Holders, Waiters []thinClaim
}

type thinClaim struct {
	Client, Token, Mode, Value string
	Slots                      []int
	Since                      time.Time
}

type driver struct {
	r              *rig
	id             uint64 // its worker in the history
	language, name string
	process        *subprocess.Process

	sending sync.Mutex // serializes writes to the process

	mu    sync.Mutex
	calls []*thinCall // Op is the index
}

// A thinCall is an order and the reports about it. A field may be read once the channel above it is closed.
type thinCall struct {
	d     *driver
	order driverOrder

	granted   chan struct{}
	token     fencing.Token
	slots     []int
	grantedAt int64

	lost, aborted chan struct{}

	done   chan struct{}
	result driverReport

	looked int64 // before the last check() that passed; d.mu guards it
}

func (c *thinCall) String() string {
	return fmt.Sprintf("%s: %s %.40q", c.d.name, c.order.Do, c.order.Name)
}

// startDriver starts a client, whose name is the language and cfg.Name.
func (r *rig) startDriver(language string, cfg driverConfig) *driver {
	t := r.t
	cfg.Begin, cfg.Name, cfg.TTL = r.begin, language+cfg.Name, thinTTL.Milliseconds()
	if cfg.Replicas == nil {
		for id := uint64(1); id <= replicas; id++ {
			cfg.Replicas = append(cfg.Replicas, r.proxy.fronts[id]+"/"+cfg.Name)
		}
	}
	clients, err := filepath.Abs(cmp.Or(os.Getenv(clientsVar), "../../clients"))
	r.must(err)
	cmd := exec.Command("node", "testdata/thin.mjs", filepath.Join(clients, "node/src/index.js"))
	if language == python {
		cmd = exec.Command("python3", "-B", "testdata/thin.py")
		cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(clients, "python/src"))
	}
	// If the test dies, the kernel sends SIGHUP to an orphaned group with a stopped member.
	subprocess.NewGroup(cmd)
	r.drivers++
	d := &driver{r: r, id: goWorker + r.drivers, language: language, name: cfg.Name}
	d.process, err = subprocess.Start(cmd, subprocess.Options{
		LogFile:    filepath.Join(r.dir, cfg.Name+".log"),
		ReadStdout: d.readReports,
		OnExit: func(err error) {
			if t.Context().Err() == nil {
				r.abort(fmt.Errorf("%s has ended: %v", d.name, err))
			}
		},
	})
	r.must(err)
	t.Cleanup(func() {
		d.process.KillAndWait()
		// Warnings are in order. A traceback is an exception that ended one of the client's threads.
		if said := d.process.ReadLog(); len(said) > 0 && (t.Failed() || tracebacks.Match(said)) {
			t.Errorf("%s said:\n%s", d.name, said)
		}
	})
	d.send(cfg)
	return d
}

func (d *driver) send(v any) {
	d.sending.Lock()
	defer d.sending.Unlock()
	_ = json.NewEncoder(d.process.Stdin).Encode(v) // OnExit reports a process that has exited
}

func (d *driver) readReports(stdout io.Reader) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		var report driverReport
		if err := json.Unmarshal(lines.Bytes(), &report); err != nil {
			d.r.t.Errorf("%s wrote %q: %v", d.name, lines.Text(), err)
			continue
		}
		d.hear(report)
	}
}

// stopped reports whether a SIGSTOP has taken effect.
func (d *driver) stopped() bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.process.Pid()))
	d.r.must(err)
	return bytes.Contains(status, []byte("State:\tT"))
}

// start sends an order, and does not wait.
func (d *driver) start(o driverOrder) *thinCall {
	d.mu.Lock()
	o.Op = uint64(len(d.calls))
	c := &thinCall{d: d, order: o,
		granted: make(chan struct{}), lost: make(chan struct{}), aborted: make(chan struct{}), done: make(chan struct{})}
	d.calls = append(d.calls, c)
	d.mu.Unlock()
	if o.Do == "lock" {
		c.record(event{Kind: eventAsk, At: d.r.now(), Name: o.Name, Shared: o.Shared, Service: true})
		// A caller does not see the grants that its client discards: those of a lost session, and those that a late
		// renewal gets from a slot that has forgotten its number.
		if isFast(o.Name) || d.r.losesSessions {
			c.record(event{Kind: eventStray})
		}
	}
	d.send(o)
	return c
}

func (c *thinCall) record(e event) {
	e.Op = c.order.Op
	c.d.r.history.add(c.d.id, 1, &e)
}

// hear takes a report into the history. There is never an eventFreed: leaving a block does not prove that the release
// was applied, so the models let a hold end at any time after its last look.
func (d *driver) hear(r driverReport) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.calls[r.Op]
	switch r.What {
	case "grant":
		token, err := strconv.ParseUint(r.Token, 10, 64)
		if err != nil {
			d.r.t.Errorf("%v: the token is %s", c, r.Token)
		}
		c.token, c.slots, c.grantedAt = fencing.Token(token), r.Slots, r.At
		var slots uint8
		for _, slot := range r.Slots {
			slots |= 1 << slot
		}
		c.record(event{Kind: eventGrant, At: r.At, Token: c.token, Slots: slots})
		close(c.granted)
	case "look":
		c.looked = r.At
		c.record(event{Kind: eventLook, At: r.At, Till: r.Till})
	case "lost":
		close(c.lost)
	case "aborted":
		if r.Error.Type != lostError {
			d.r.t.Errorf("%v: the reason of the signal is %+v", c, r.Error)
		}
		close(c.aborted)
	case "done":
		c.result = r
		// Only the refusal of a try for an exclusive lock says that there was a holder.
		if o := c.order; o.Do == "lock" && r.Error.Type == heldError && o.Timeout == 0 && !o.Shared && o.Limit == 0 {
			c.record(event{Kind: eventRefused, At: r.At})
		}
		close(c.done)
	}
}

// ask begins to acquire a lock.
func (d *driver) ask(o driverOrder) *thinCall {
	o.Do = "lock"
	return d.start(o)
}

// hold waits for a lock, and stays in its block.
func (d *driver) hold(o driverOrder) *thinCall {
	d.r.t.Helper()
	o.Timeout = forever
	return d.ask(o).awaitGrant()
}

func (c *thinCall) awaitGrant() *thinCall {
	c.d.r.t.Helper()
	c.d.r.until(fmt.Sprint(c, " is granted"), func() bool { return testenv.IsClosed(c.done) || testenv.IsClosed(c.granted) })
	if !testenv.IsClosed(c.granted) {
		c.d.r.t.Fatalf("%v: %+v", c, c.result.Error)
	}
	return c
}

func (c *thinCall) lastLook() int64 {
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	return c.looked
}

// outlasts waits until check() has passed after then.
func (c *thinCall) outlasts(then int64) {
	c.d.r.t.Helper()
	c.d.r.until(fmt.Sprint(c, " is checked"), func() bool { return testenv.IsClosed(c.lost) || c.lastLook() > then })
	if last := c.lastLook(); last <= then {
		c.d.r.t.Fatalf("%v: lost after %v, and should have outlasted %v", c, time.Duration(last), time.Duration(then))
	}
}

// awaitLoss waits until check() has raised, unless the block is passive, and until Node's signal is aborted.
func (c *thinCall) awaitLoss() {
	c.d.r.t.Helper()
	if !c.order.Passive {
		c.d.r.until(fmt.Sprint(c, ": check() raises"), func() bool { return testenv.IsClosed(c.lost) })
	}
	if c.d.language == node {
		c.d.r.until(fmt.Sprint(c, ": the signal is aborted"), func() bool { return testenv.IsClosed(c.aborted) })
	}
}

func (c *thinCall) beginLeaving() { c.d.send(driverOrder{Do: "leave", Op: c.order.Op}) }

// leave leaves the block, which must end with this class of error.
func (c *thinCall) leave(want string) {
	c.d.r.t.Helper()
	c.beginLeaving()
	c.ends(want)
}

// ends waits for the end of the call, which must come with this class of error.
func (c *thinCall) ends(want string) driverReport {
	c.d.r.t.Helper()
	c.d.r.until(fmt.Sprint(c, " ends"), func() bool { return testenv.IsClosed(c.done) })
	if got := c.result.Error; got.Type != want {
		c.d.r.t.Fatalf("%v: ended with %+v, want %s", c, got, cmp.Or(want, "no error"))
	}
	return c.result
}

// fails is ends for a call that should not enter a block.
func (c *thinCall) fails(want string) thinError {
	c.d.r.t.Helper()
	c.beginLeaving() // so that a grant ends the call at once
	return c.ends(want).Error
}
