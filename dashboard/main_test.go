package dashboard

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// patience bounds what a test waits for.
const patience = testenv.Patience

// nodes are one real cluster of three, for all tests of this package: each uses names
// of its own.
var nodes []*quorumlock.Node

func TestMain(m *testing.M) {
	os.Exit(runAll(m))
}

// wholeRun stands in for a test that lasts until the process exits, as the shared cluster does. It has the methods
// that testenv.Exclusive calls.
type wholeRun struct {
	testing.TB
	cleanups []func()
}

func (*wholeRun) Helper()                           {}
func (*wholeRun) Name() string                      { return "TestMain" }
func (*wholeRun) Errorf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (*wholeRun) Setenv(key, value string)          { _ = os.Setenv(key, value) }
func (r *wholeRun) Cleanup(f func())                { r.cleanups = append(r.cleanups, f) }

func (r *wholeRun) end() {
	for _, f := range slices.Backward(r.cleanups) {
		f()
	}
}

func runAll(m *testing.M) (code int) {
	var run wholeRun
	defer run.end()
	testenv.Exclusive(&run)
	dir, err := os.MkdirTemp("", "dashboard-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if nodes, err = open(dir, 3); err == nil {
		code = m.Run()
	}
	for _, n := range nodes {
		if e := n.Close(); e != nil && err == nil {
			err = e
		}
	}
	if err == nil && code == 0 {
		err = leaked()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

// leaked returns which goroutines are left. Those that are about to end may need longer than goleak waits.
func leaked(but ...goleak.Option) (err error) {
	for late := time.Now().Add(patience); ; {
		if err = goleak.Find(but...); err == nil || time.Now().After(late) {
			return err
		}
	}
}

// open opens a cluster of so many replicas.
func open(dir string, replicas uint64) ([]*quorumlock.Node, error) {
	return openWith(dir, replicas, func(*quorumlock.Options) {})
}

func openWith(dir string, replicas uint64, change func(*quorumlock.Options)) (nodes []*quorumlock.Node, err error) {
	members, err := ports.Members(int(replicas))
	if err != nil {
		return nil, err
	}
	for id := uint64(1); id <= replicas; id++ {
		o := quorumlock.Options{
			ReplicaID: id, Address: members[id], Members: members, Dir: fmt.Sprintf("%s/%d", dir, id),
			Owner: fmt.Sprintf("owner-%d", id), SessionTTL: testcluster.SessionTTL,
		}
		change(&o)
		n, err := quorumlock.Open(o)
		if err != nil {
			return nodes, err
		}
		nodes = append(nodes, n)
	}
	return nodes, ready(nodes)
}

func ready(nodes []*quorumlock.Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, n := range nodes {
		if err := n.Ready(ctx); err != nil {
			return err
		}
		for s := n.Status(); s.Level < s.MaxLevel; s = n.Status() {
			if ctx.Err() != nil {
				return fmt.Errorf("replica %d has feature level %d of %d: %w", s.ReplicaID, s.Level, s.MaxLevel, ctx.Err())
			}
			testenv.Breathe()
		}
	}
	return nil
}

// simulate opens three nodes over a simulated log, in a bubble of testing/synctest.
func simulate(t *testing.T, groups int) (*simlog.Sim, []*quorumlock.Node) {
	t.Helper()
	sim, install := testcluster.Simulated(t, 3)
	all, err := openWith(t.TempDir(), 3, func(o *quorumlock.Options) {
		o.Groups = groups
		install(o)
	})
	for _, n := range all {
		t.Cleanup(func() { _ = n.Close() })
	}
	if err != nil {
		t.Fatal(err)
	}
	return sim, all
}

// serveInMemory is httptest.NewServer for a bubble, whose clock stands still while a goroutine reads from a socket.
// Only the server's own Client reaches it.
func serveInMemory(t *testing.T, h http.Handler) *httptest.Server {
	t.Helper()
	const address = "localhost:80"
	network := lab.NewNetwork(testenv.Seed(t))
	l, err := network.Listen(address)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(server.Close)
	server.Client().Transport.(*http.Transport).DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return network.Dial(ctx, address)
	}
	return server
}
