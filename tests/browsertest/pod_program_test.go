package browsertest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// podVar makes a run of the test binary one pod of an application.
const podVar = "QUORUMLOCK_TEST_POD"

// maxPodLife ends a pod that its test has forgotten.
const maxPodLife = 10 * patience

// The application's work.
const (
	keyPrefix     = "tenant/"
	singletonName = "exporter"
	reportJob     = "report"  // runs often
	importJob     = "import"  // runs often
	cleanupJob    = "cleanup" // runs often
	nightlyJob    = "nightly" // has no planned run during a test

	jobInterval = 2 * time.Second
)

// refusedUser may read, but not act.
const (
	refusedUser = "guest"
	refusal     = "only the engineer on call may act"
)

// keyName is the lock of a key. The names sort as their numbers do.
func keyName(i int) string { return fmt.Sprintf("%sshop-%05d", keyPrefix, i) }

// A workload is what all pods of a cluster run.
type workload struct {
	Keys       int
	OnlySpread bool // no singleton, no jobs and no progress, so that the cluster can be idle
}

type podConfig struct {
	workload
	Name, Address, HTTP string
	All                 []string // the discovery list
	TempDir             string
	Nightly             time.Time // a planned time of nightlyJob
}

// A podOrder changes how the named keys, singletons or jobs behave from now on. Without a fault, they work.
type podOrder struct {
	Names []string
	Fault fault
}

type fault struct {
	Error       string // the function returns it
	Hangs       bool   // a run of the job goes on until the next order
	Unscheduled bool   // the pod no longer calls Cron for the job
}

// A call is a pod's report that it has called the function of a key, a singleton or a job.
type call struct {
	Pod, Name string
	Token     fencing.Token
	Planned   time.Time // of a job's run
	Fails     bool
	Hangs     bool
	At        time.Time
	HasEnded  bool // this is a second report, of a key's or a singleton's function that returns in order
}

func init() {
	if os.Getenv(podVar) == "" {
		return
	}
	time.AfterFunc(maxPodLife, func() { exitPod(errors.New("the test has not ended this pod")) })
	exitPod(runPod())
}

func exitPod(err error) {
	fmt.Fprintln(os.Stderr, "the pod exits:", err)
	os.Exit(1)
}

// An application is the inside of a pod.
type application struct {
	podConfig
	node *quorumlock.Node

	mu      sync.Mutex
	reports *json.Encoder
	faults  map[string]fault
	changed chan struct{} // closed and replaced at each order
}

// runPod obeys the test's orders until its input ends.
func runPod() error {
	a := &application{reports: json.NewEncoder(os.Stdout), faults: make(map[string]fault), changed: make(chan struct{})}
	orders := json.NewDecoder(os.Stdin)
	if err := orders.Decode(&a.podConfig); err != nil {
		return err
	}
	// As in a real pod, the replica has no Options.Dir. No grant waits for an fsync then.
	if err := os.Setenv("TMPDIR", a.TempDir); err != nil {
		return err
	}
	var err error
	a.node, err = quorumlock.Open(quorumlock.Options{
		Discover: func(context.Context) ([]string, error) { return a.All, nil },
		Address:  a.Address, Host: a.Name, Owner: a.Name + "/1",
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		return err
	}
	go func() {
		exitPod(http.ListenAndServe(a.HTTP, dashboard.New(a.node, dashboard.Options{Title: "billing", Authorize: authorize})))
	}()
	a.startWork()
	for {
		var order podOrder
		if err := orders.Decode(&order); err != nil {
			return err
		}
		a.obey(order)
	}
}

func authorize(_ *http.Request, action dashboard.Action) error {
	if action.By == refusedUser {
		return errors.New(refusal)
	}
	return nil
}

func (a *application) startWork() {
	ctx := context.Background()
	value := election.Value(a.Name + "/1") // the default would name the machine that runs the test
	var retry election.Option
	if !a.OnlySpread {
		retry = election.Retry(time.Hour) // a test must tell an operator's retry from the end of a backoff
	}
	keys := make([]string, a.Keys)
	for i := range keys {
		keys[i] = keyName(i)[len(keyPrefix):]
	}
	list := func(context.Context) ([]string, error) { return keys, nil }
	leadKey := func(ctx context.Context, _ string, term *election.Term) error { return a.lead(ctx, term) }
	go func() { exitPod(election.Spread(ctx, a.node, keyPrefix, list, leadKey, value, retry)) }()
	if a.OnlySpread {
		return
	}
	go func() { exitPod(election.Run(ctx, a.node, singletonName, a.lead, value, retry)) }()
	for _, name := range []string{reportJob, importJob, cleanupJob} {
		go a.schedule(name, election.Every(jobInterval))
	}
	go a.schedule(nightlyJob, dailyAt(a.Nightly))
}

func (a *application) obey(order podOrder) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, name := range order.Names {
		a.faults[name] = order.Fault
	}
	close(a.changed)
	a.changed = make(chan struct{})
}

// faultOf returns the present fault, and a channel that is closed when it may have changed.
func (a *application) faultOf(name string) (fault, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.faults[name], a.changed
}

func (a *application) report(c call) {
	if a.OnlySpread {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	c.Pod, c.At = a.Name, time.Now()
	_ = a.reports.Encode(c) // a test that is gone reads nothing
}

// lead is the function of each key and of the singleton.
func (a *application) lead(ctx context.Context, term *election.Term) error {
	f, changed := a.faultOf(term.Name())
	a.report(call{Name: term.Name(), Token: term.Token(), Fails: f.Error != ""})
	var work <-chan time.Time
	if !a.OnlySpread {
		work = time.Tick(time.Second)
	}
	for f.Error == "" {
		select {
		case <-ctx.Done():
			a.report(call{Name: term.Name(), Token: term.Token(), HasEnded: true})
			return nil
		case <-work:
			term.Progress(50)
		case <-changed:
			f, changed = a.faultOf(term.Name())
		}
	}
	return errors.New(f.Error)
}

// schedule calls Cron until an order ends that.
func (a *application) schedule(name string, schedule election.Schedule) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		for f, changed := a.faultOf(name); !f.Unscheduled; f, changed = a.faultOf(name) {
			<-changed
		}
	}()
	err := election.Cron(ctx, a.node, name, schedule, func(ctx context.Context, planned time.Time, token fencing.Token) error {
		return a.runJob(ctx, call{Name: name, Token: token, Planned: planned})
	})
	if ctx.Err() == nil {
		exitPod(err)
	}
}

func (a *application) runJob(ctx context.Context, c call) error {
	f, changed := a.faultOf(c.Name)
	c.Fails, c.Hangs = f.Error != "", f.Hangs
	a.report(c)
	if c.Fails {
		return errors.New(f.Error)
	}
	for ; f.Hangs; f, changed = a.faultOf(c.Name) {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
	return nil
}

// dailyAt is the schedule of one run a day, at this time's hour.
type dailyAt time.Time

func (d dailyAt) Next(t time.Time) time.Time {
	const day = 24 * time.Hour
	offset := time.Time(d).Sub(time.Time(d).Truncate(day))
	return election.Every(day).Next(t.Add(-offset)).Add(offset)
}
