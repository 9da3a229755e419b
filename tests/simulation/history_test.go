package simulation

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// A moment is the true time since the run began. Zero means that something did not happen.
type moment = time.Duration

const never moment = math.MaxInt64 / 4

// A History is what happened in a run.
type History struct {
	Plan       *Plan
	Start      time.Time // by every wall clock that has not jumped
	Lives      []*Life
	Claims     []*Claim
	Calls      []APICall
	Requests   []*Request
	Faults     []*Fault
	Forces     []*Force
	Looks      []*Look
	LogHolds   []*LogHold
	Ticks      []Tick
	Runs       []*Run     `json:",omitempty"`
	Polls      []*Poll    `json:",omitempty"`
	Foundings  []moment   `json:",omitempty"`
	Drops      []moment   `json:",omitempty"` // when addresses left the list
	Trials     []Trial    `json:",omitempty"`
	Shortfalls []*Poll    `json:",omitempty"` // in which the health was ok with too few voters
	Goals      []*Goal    `json:",omitempty"`
	RunCalls   []RunCall  `json:",omitempty"`
	CronJobs   []*CronJob `json:",omitempty"`
	Moves      []*Move    `json:",omitempty"`
	Tallies    []Tally    `json:",omitempty"`
	Log        []string   `json:",omitempty"` // of the real replicas, for whoever reads a saved history
	Surprises  []string   // errors that no fault explains, and what the auditor of a log objects to
}

// A kind is the way in which a process reaches the cluster.
type kind string

const (
	kindReplica    kind = "replica"
	kindClient     kind = "client"
	kindIdentity   kind = "identity"
	kindNumbered   kind = "numbered"
	kindUnnumbered kind = "unnumbered"
	kindInstance   kind = "instance"
)

func (k kind) hosted() bool { return k == kindNumbered || k == kindUnnumbered }

// An exit is the way in which a life ends.
type exit string

const (
	byCrash    exit = "crash" // nobody hears of it
	byClose    exit = "Close"
	byShutdown exit = "Shutdown" // or CloseSession
	byDetach   exit = "Detach"
	byExpiry   exit = "expiry" // the lock service said that the session is over
)

// A Life is one run of a process, or one session of a caller of the lock service. An abandoned Connect is a life that never
// became ready.
type Life struct {
	Name, Process string
	Kind          kind
	Disk          string `json:",omitempty"` // of a real replica; on another one, the next life is another replica
	Begun, Ready  moment
	Ended, Gone   moment // when its end began, and when that call returned
	Exit          exit
	Clean         bool   // Shutdown or CloseSession reported success
	Err           string `json:",omitempty"` // of Shutdown
}

// An outcome is the way in which a claim ended for its caller.
type outcome string

const (
	refused   outcome = "refused" // or given up before a grant
	released  outcome = "released"
	lost      outcome = "lost"       // the library or the service said so
	lapsed    outcome = "lapsed"     // its lease ran out, or had when the grant arrived
	overdue   outcome = "overdue"    // MaxHold
	dropped   outcome = "dropped"    // the caller stopped to prolong a fast hold, and did not release it
	withLife  outcome = "life ended" // the process or the session ended
	handedOut outcome = "handed over"
)

// A Claim is one caller's request for one name, and the hold that came of it. The caller relies on the hold from Granted until
// Until. A hot loop's grants with consecutive tokens are one claim.
type Claim struct {
	ID          int
	Name        string
	Slot        int // of a fast name
	Life, Owner string
	Session     string `json:",omitempty"` // of a hold in the Go API
	TTL         time.Duration
	First       int `json:",omitempty"` // the first claim of a resumed hold: all holds of a life are resumed at the same moment
	Terms

	Asked, Granted, Until moment
	Token, LastToken      fencing.Token
	Slots                 []int  `json:",omitempty"`
	Downgraded            moment `json:",omitempty"`
	Prolonged             moment `json:",omitempty"` // when the last request was sent whose answer gave it a lease
	Promised              moment `json:",omitempty"` // the latest end that Remaining has given
	Freed                 moment `json:",omitempty"` // when its end was confirmed
	Busy                  bool   `json:",omitempty"` // it only tried, and was told that the lock is held
	TimedOut              bool   `json:",omitempty"` // the lock service answered that its wait is over
	Failed                bool   `json:",omitempty"` // it is a term whose function did no work
	Outcome               outcome
	Err                   string `json:",omitempty"`
}

// Terms are what a claim asks for.
type Terms struct {
	Mode                                quorumlock.Mode
	Permits                             int           `json:",omitempty"`
	Wait                                time.Duration `json:",omitempty"` // 0: it only tries
	MaxHold, MinHold, LockDelay, Linger time.Duration `json:",omitempty"`
	Set, Resumed, Hot                   bool          `json:",omitempty"`
	Idle                                bool          `json:",omitempty"` // of an idle holder
	Probe                               bool          `json:",omitempty"` // asked after all faults: it must be granted
}

func isFast(name string) bool { return strings.HasPrefix(name, quorumlock.FastPrefix) }

func (c *Claim) fast() bool { return isFast(c.Name) }

// relied reports whether there was any time in which the caller relied on the hold.
func (c *Claim) relied() bool { return c.Granted != 0 && c.Until > c.Granted }

// tag is the value by which a look tells the claim from others of its owner.
func (c *Claim) tag() string { return fmt.Sprint("claim ", c.ID) }

func (c *Claim) String() string {
	text := fmt.Sprintf("claim %d of %s on %q (%v, asked at %v", c.ID, c.Life, c.Name, c.Mode, c.Asked)
	if c.Granted != 0 {
		text += fmt.Sprintf(", token %d from %v", c.Token, c.Granted)
	}
	return strings.TrimSpace(fmt.Sprintf("%s, %s at %v %s", text, c.Outcome, c.Until, c.Err)) + ")"
}

// An APICall is a call of the Go API.
type APICall struct {
	Life, Method, Name string
	From, To           moment
	Event              feature `json:",omitempty"` // the burst that it is part of
	Overload, NoQuorum bool    `json:",omitempty"`
	Err                string  `json:",omitempty"` // of these two
}

// A Request is one copy of a call that reached a handler of the lock service.
type Request struct {
	Life, Method          string
	Claim                 int `json:",omitempty"`
	Replica               string
	Body                  string
	Sent, Delivered, Done moment
	HungUp                moment `json:",omitempty"` // when the handler could see that its caller had gone
	WithToken             bool   `json:",omitempty"`
	Answer                string
}

// A Fault disturbs the cluster, one process, or one slot of the fast tier. To includes the time in which what it delayed can arrive.
type Fault struct {
	Kind     feature
	From, To moment
	Process  string   `json:",omitempty"` // if it disturbs only this one
	Slot     int      // if it disturbs only this one; else -1
	Life     string   `json:",omitempty"` // of the replica that stopped, or that lost the slot
	Pods     []string `json:",omitempty"` // whose list is bad, if not all
	Note     string   `json:",omitempty"`
}

// Faults that follow from events.
const (
	newLeader feature = "new leader"
	outage    feature = "no majority"
	slotLost  feature = "slot lost"
	slotMoved feature = "slot moved"

	healing    feature = "healing"    // a new cluster or an empty directory is not ready yet
	unresolved feature = "unresolved" // a replica has started while name servers were bad
)

// A Force is an operator's ForceRelease of a token, or ForceClose of an owner's session.
type Force struct {
	Name, Owner string
	Token       fencing.Token // 0 for ForceClose
	From, To    moment
	Confirmed   bool
}

// A Look is what Describe returned.
type Look struct {
	Name             string
	From, To         moment
	Holders, Waiters []Seen `json:",omitempty"`
	Delayed          bool   `json:",omitempty"`
}

// Seen is a holder or a waiter in a look.
type Seen struct {
	Owner   string
	Tag     string `json:",omitempty"`
	Session string `json:",omitempty"` // of a waiter
}

// A LogHold is a hold of the strict tier as the log has it: from the commit of its grant until that of its end.
type LogHold struct {
	Name, Owner string
	From, To    moment
}

// A Tick is a run of a job that a caller was told to be its own.
type Tick struct {
	Cluster int    // 0 for instances, whose runs are claimed once in all clusters
	Job     string `json:",omitempty"`
	Tick    int64
}

// A Run is one run of a real replica, of any cluster, as a monitoring system sees it.
type Run struct {
	Name       string // of its life, if it has callers
	Machine    string
	Cluster    int  // the number of the callers' cluster that its disk belongs to; negative for another one
	Replaced   bool `json:",omitempty"` // its own cluster has replaced its disk
	Begun, End moment
	Reports    []*Report
	Reads      []moment // when a linearizable read succeeded in the first group, by which Status judges the voters
	FullReads  []moment // when one did in each group
}

// A Report is what Status said at each poll from From to To.
type Report struct {
	From, To  moment
	Replica   uint64
	Level     quorumlock.HealthLevel
	Voters    []uint64
	Reachable []uint64
	Summary   string // at From
	Stopped   string `json:",omitempty"` // why it has stopped, or will not start again
	Foreign   string `json:",omitempty"` // what it has recorded of another cluster
}

// A Poll is a span in which all instances were healthy at each look, or at none.
type Poll struct {
	From, To moment
	Problem  string `json:",omitempty"` // at To
}

// A Trial is a call for a free lock by a healthy instance.
type Trial struct {
	Life            string
	From, To        moment
	Healthy, Listed int    // pods at From
	AllRespond      bool   // no listed pod was down or frozen, at From or at To
	Err             string `json:",omitempty"`
}

// A Goal is what a Deployment has to achieve during an event.
type Goal struct {
	From, To  moment
	What      goalKind
	Limit     time.Duration // of a pause, or of the delay of a run
	Keys      int           `json:",omitempty"` // that one pod may run
	Processes []string      `json:",omitempty"` // that keep their locks, or run few keys
}

type goalKind string

const (
	singletonRuns      goalKind = "the singleton runs"
	runsAreClaimed     goalKind = "runs are claimed"
	strictLocksAreKept goalKind = "strict locks are kept"
	fastLocksAreKept   goalKind = "fast locks are kept"

	keysWork             goalKind = "keys work"
	keysAreFew           goalKind = "a pod has few keys"
	keysStay             goalKind = "keys stay"
	deadlyKeyIsContained goalKind = "the deadly key is contained"
)

// A RunCall is a ClaimTime in a Deployment that has won its run, or failed.
type RunCall struct {
	Life              string
	Planned, From, To moment
	Err               string `json:",omitempty"`
}

// save writes the history to a file that outlasts the test, one record on a line, and returns its path.
func (h *History) save(dir string) (string, error) {
	text, err := json.Marshal(h)
	if err != nil {
		return "", err
	}
	lines := strings.NewReplacer(`{"ID"`, "\n"+`{"ID"`, `{"Name"`, "\n"+`{"Name"`, `{"Life"`, "\n"+`{"Life"`, `{"Kind"`, "\n"+`{"Kind"`,
		`{"From"`, "\n"+`{"From"`, `{"At"`, "\n"+`{"At"`, `"at `, "\n"+`"at `)
	path := filepath.Join(dir, fmt.Sprintf("quorumlock-history-%d.json", h.Plan.Seed))
	return path, os.WriteFile(path, []byte(lines.Replace(string(text))), 0o644)
}

func loadHistory(path string) (*History, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	h := new(History)
	return h, json.Unmarshal(text, h)
}
