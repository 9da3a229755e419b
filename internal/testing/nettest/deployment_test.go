package nettest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A deployment is a platform that runs identical instances, each on a new host. Its list names an instance from before
// it starts until it has ended.
type deployment struct {
	t         *testing.T
	net       *simnet.Network
	instances []*instance // those that run, oldest first
	configure func(*quorumlock.Options)
	created   time.Time
	started   int
	dir       string // has the directories of the instances

	mu      sync.Mutex
	history []listing                            // of the list, oldest first
	answer  func(in *instance) ([]string, error) // replaces the present list, if set
}

type listing struct {
	at        time.Time
	addresses []string
}

type instance struct {
	*quorumlock.Node

	d       *deployment
	name    string
	address string
	host    *simnet.Host
	bootID  string
	dir     string
}

func newDeployment(t *testing.T, net *simnet.Network) *deployment {
	d := &deployment{t: t, net: net, created: time.Now(), dir: t.TempDir(), history: []listing{{at: time.Now()}}}
	t.Cleanup(func() { d.kill(slices.Clone(d.instances)...) })
	return d
}

// listAt returns the list as it was at a time.
func (d *deployment) listAt(at time.Time) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := len(d.history) - 1
	for i > 0 && d.history[i].at.After(at) {
		i--
	}
	return slices.Clone(d.history[i].addresses)
}

func (d *deployment) changeList(change func([]string) []string) {
	addresses := change(d.listAt(time.Now()))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.history = append(d.history, listing{time.Now(), addresses})
}

// answerWith makes Discover return what answer does, or the present list again if answer is nil.
func (d *deployment) answerWith(answer func(in *instance) ([]string, error)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answer = answer
}

func (in *instance) discover(context.Context) ([]string, error) {
	in.d.mu.Lock()
	answer := in.d.answer
	in.d.mu.Unlock()
	if answer != nil {
		return answer(in)
	}
	return in.d.listAt(time.Now()), nil
}

// schedule lists a new instance, and does not start it yet.
func (d *deployment) schedule() *instance { return d.scheduleOn(d.net.NewHost("")) }

func (d *deployment) scheduleOn(host *simnet.Host) *instance {
	d.started++
	in := &instance{d: d, name: fmt.Sprint("app-", d.started), host: host}
	in.bootID, in.dir = in.name, filepath.Join(d.dir, in.name)
	in.address = netip.AddrPortFrom(in.host.IP(), 7000).String()
	d.changeList(func(list []string) []string { return append(list, in.address) })
	return in
}

func (in *instance) options() quorumlock.Options {
	o := quorumlock.Options{Discover: in.discover, Dir: in.dir, Owner: in.name}
	if os.Getenv("QUORUMLOCK_TEST_LOG") != "" {
		o.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("at", in.address)
	}
	probe.Install(&o, &lab.Hardware{Listen: in.host.Listen, Dial: in.host.Dial, Lookup: in.host.Lookup, Disk: lab.MachineDisk,
		Clock: func() time.Duration { return time.Hour + time.Since(in.d.created) }})
	probe.Overrides(&o).Platform.BootID = in.bootID
	probe.Overrides(&o).Platform.InterfaceAddrs = func() ([]net.Addr, error) {
		return []net.Addr{&net.IPNet{IP: in.host.IP().AsSlice(), Mask: net.CIDRMask(16, 32)}}, nil
	}
	if in.d.configure != nil {
		in.d.configure(&o)
	}
	return o
}

// start opens the instance, and lets some time pass, so that instances do not tick in lockstep.
func (in *instance) start() *instance {
	in.d.t.Helper()
	var err error
	in.Node, err = quorumlock.Open(in.options())
	require.NoError(in.d.t, err)
	in.d.instances = append(in.d.instances, in)
	time.Sleep(7 * time.Millisecond)
	return in
}

// add starts n more instances, and does not wait for them.
func (d *deployment) add(n int) (added []*instance) {
	for range n {
		added = append(added, d.schedule().start())
	}
	return added
}

// up starts n more instances, and waits until the deployment is healthy.
func (d *deployment) up(n int) *deployment {
	d.t.Helper()
	d.add(n)
	d.awaitHealthy(time.Minute)
	return d
}

// crash ends the processes of instances without warning. They stay listed, and their hosts refuse connections.
func (d *deployment) crash(instances ...*instance) {
	for _, in := range instances {
		in.host.Crash()
	}
	for _, in := range instances {
		require.NoError(d.t, in.Close())
		in.host.Boot()
		d.instances = slices.DeleteFunc(slices.Clone(d.instances), func(other *instance) bool { return other == in })
	}
}

// delete unlists instances that have ended. Nothing answers at their addresses any more.
func (d *deployment) delete(instances ...*instance) {
	for _, in := range instances {
		in.host.Crash()
		d.changeList(func(list []string) []string {
			return slices.DeleteFunc(list, func(a string) bool { return a == in.address })
		})
	}
}

func (d *deployment) kill(instances ...*instance) {
	d.crash(instances...)
	d.delete(instances...)
}

// stop shuts instances down at the same time, and returns how long the slowest took.
func (d *deployment) stop(instances ...*instance) time.Duration {
	d.t.Helper()
	start, errs := time.Now(), make([]error, len(instances))
	var all sync.WaitGroup
	for i, in := range instances {
		all.Go(func() { errs[i] = in.Shutdown(within(d.t, 15*time.Second)) })
	}
	all.Wait()
	d.kill(instances...)
	require.NoError(d.t, errors.Join(errs...))
	return time.Since(start)
}

// awaitHealthy waits until all instances are ready in one cluster, with the largest odd number of voters.
func (d *deployment) awaitHealthy(limit time.Duration) {
	d.t.Helper()
	await(d.t, limit, d.checkHealthy)
}

func (d *deployment) checkHealthy() error {
	voters := len(d.voters())
	for _, in := range d.instances {
		s := in.Status()
		switch first := d.instances[0].Status(); {
		case !s.Ready || s.Health.Level != quorumlock.HealthOK:
			return fmt.Errorf("%s: %v", in.address, s.Health)
		case s.ClusterID == "" || s.ClusterID != first.ClusterID || !maps.Equal(s.Voters, first.Voters):
			return fmt.Errorf("%s follows %q with %v, and %s follows %q with %v", in.address, s.ClusterID, s.Voters, d.instances[0].address, first.ClusterID, first.Voters)
		case len(s.Voters) != min((len(d.instances)-1)|1, quorumlock.MaxVoters) || voters != len(s.Voters):
			return fmt.Errorf("%d instances have the voters %v, of which %d run", len(d.instances), s.Voters, voters)
		}
	}
	return nil
}

// voters returns the instances that host a voter, the leader first.
func (d *deployment) voters() (voters []*instance) {
	for _, in := range d.instances {
		if s := in.Status(); !s.Client && s.Groups[0].Leader == s.ReplicaID {
			voters = slices.Insert(voters, 0, in)
		} else if !s.Client {
			voters = append(voters, in)
		}
	}
	return voters
}

// except returns the running instances other than the given ones.
func (d *deployment) except(these ...*instance) []*instance {
	return slices.DeleteFunc(slices.Clone(d.instances), func(in *instance) bool { return slices.Contains(these, in) })
}

// partition cuts the given instances off from all others that run.
func (d *deployment) partition(side ...*instance) (heal func()) {
	var heals []func()
	for _, other := range d.except(side...) {
		for _, in := range side {
			heals = append(heals, d.net.Partition(in.host, other.host))
		}
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

func (in *instance) hold(name string, opts ...quorumlock.AcquireOption) *quorumlock.Hold {
	in.d.t.Helper()
	hold, err := in.Acquire(within(in.d.t, time.Minute), name, opts...)
	require.NoError(in.d.t, err)
	return hold
}

// holdBoth takes a lock of each tier, and returns a check that both are still held.
func (in *instance) holdBoth() (requireHeld func()) {
	in.d.t.Helper()
	holds := []*quorumlock.Hold{in.hold(in.name), in.hold(quorumlock.FastPrefix + in.name)}
	return func() {
		in.d.t.Helper()
		for _, hold := range holds {
			require.NoError(in.d.t, hold.Err())
			require.NoError(in.d.t, hold.Validate(within(in.d.t, time.Minute)))
		}
	}
}

// requireWaits checks that for a minute the instance grants nothing, and that its status and errors then contain text.
func (in *instance) requireWaits(text string) {
	in.d.t.Helper()
	_, err := in.Acquire(within(in.d.t, time.Minute), "never")
	require.ErrorIs(in.d.t, err, context.DeadlineExceeded)
	require.False(in.d.t, in.Status().Ready)
	await(in.d.t, 5*time.Second, func() error {
		if h := in.Status().Health; !strings.Contains(h.Summary, text) {
			return fmt.Errorf("%s: %v", in.address, h)
		}
		if _, err := in.Acquire(within(in.d.t, time.Millisecond), "never"); !strings.Contains(err.Error(), text) {
			return err
		}
		return nil
	})
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}
