package regions

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/remote"
)

// delay is how long a byte is on its way between two regions.
const delay = 50 * time.Millisecond

// A distance lies between two regions: a forwarder on loopback that delays what crosses it. While cut is locked,
// nothing arrives, and nothing is lost, as with TCP. It needs no network namespaces, and no kernel with netem.
type distance struct{ cut sync.RWMutex }

// to returns an address from which it is far to another one.
func (d *distance) to(t *testing.T, address string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", address)
			if err != nil {
				_ = near.Close()
				continue
			}
			go d.carry(far, near)
			go d.carry(near, far)
		}
	}()
	return l.Addr().String()
}

func (d *distance) carry(to, from net.Conn) {
	type piece struct {
		data []byte
		due  time.Time
	}
	underway := make(chan piece, 1000)
	go func() {
		defer close(underway)
		for {
			data := make([]byte, 16<<10)
			n, err := from.Read(data)
			underway <- piece{data[:n], time.Now().Add(delay)}
			if err != nil {
				return
			}
		}
	}()
	for p := range underway {
		<-time.After(time.Until(p.due))
		d.cut.RLock()
		_, _ = to.Write(p.data)
		d.cut.RUnlock()
	}
	_ = to.Close()
}

// serve has the replicas of a cluster serve clients, and returns their URLs.
func serve(t *testing.T, c *locktest.Cluster, d *distance) (urls []string) {
	for _, id := range c.Replicas() {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		server := &http.Server{Handler: remote.NewHandler(c.Node(id), remote.HandlerOptions{}), Protocols: remote.Protocols()}
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
		urls = append(urls, "http://"+d.to(t, l.Addr().String()))
	}
	return urls
}

// A process in one region uses another that is far away, and cut off when the process starts, while it works, and
// when it ends.
func TestRegions(t *testing.T) {
	conf := locktest.Config{Replicas: 3}
	us, eu := testcluster.Locktest(t, conf), testcluster.Locktest(t, conf)
	soon, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	var sea distance
	locks := New(map[string]Cluster{ // the one that is cut off comes first, where one would wait for the other
		"us": Node(us.Node(1)),
		"eu": Connect(remote.Options{Replicas: serve(t, eu, &sea), SessionTTL: 4 * testenv.Patience}),
	}, nil)
	cutOff := func(home string) (refusal error) {
		sea.cut.Lock()
		defer sea.cut.Unlock()
		_, err := locks.Acquire(soon, home)
		require.NoError(t, err)
		for _, err := range locks.List(soon, "us/") {
			require.NoError(t, err)
		}

		short, cancel := context.WithTimeout(soon, time.Second)
		defer cancel()
		_, refusal = locks.TryAcquire(short, "eu/b")
		require.ErrorIs(t, refusal, context.DeadlineExceeded)
		listing, stop := context.WithCancel(soon)
		defer stop()
		for info, e := range locks.List(listing, "") {
			if err = e; info.Name == home {
				stop() // or it would wait for the other region
			}
		}
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorContains(t, err, `region "eu"`)
		require.NotContains(t, err.Error(), `region "us"`)
		return refusal
	}
	require.ErrorIs(t, cutOff("us/from the start"), quorumlock.ErrNoQuorum)

	kept, err := locks.Acquire(soon, "eu/a")
	require.NoError(t, err)
	_, err = eu.Node(2).TryAcquire(soon, "eu/a")
	require.ErrorIs(t, err, quorumlock.ErrHeld, "it is one lock, from wherever it is taken")

	n := 0
	acquire := func(region string) time.Duration {
		n++
		begun := time.Now()
		_, err := locks.Acquire(soon, fmt.Sprintf("%s/%d", region, n))
		require.NoError(t, err)
		return time.Since(begun)
	}
	testenv.Eventually(t, "one round trip", func() bool {
		took := acquire("eu")
		t.Logf("acquired in the other region in %v", took)
		require.GreaterOrEqual(t, took, 2*delay)
		return took < 4*delay
	})

	_ = cutOff("us/later")
	require.NoError(t, kept.Validate(soon), "it recovers")
	acquire("eu")

	for region, own := range map[string]*locktest.Cluster{"us": us, "eu": eu} {
		fast, err := locks.Acquire(soon, "fast/"+region+"/a")
		require.NoError(t, err)
		_, err = own.Node(2).TryAcquire(soon, fast.Name())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	}
	n = 0
	for _, err := range locks.List(soon, quorumlock.FastPrefix) {
		require.NoError(t, err)
		n++
	}
	require.Equal(t, 2, n)

	node, err := locks.Node(soon, "eu/exporter")
	require.NoError(t, err)
	require.NoError(t, election.Run(soon, node, "eu/exporter", func(context.Context, *election.Term) error { return election.ErrStop }))

	sea.cut.Lock()
	defer sea.cut.Unlock()
	leaving, stop := context.WithCancel(soon)
	defer stop()
	left := make(chan error, 1)
	go func() { left <- locks.Shutdown(leaving) }()
	_, err = us.Node(2).Acquire(soon, "us/later")
	require.NoError(t, err, "the locks at home are free at once")
	stop()
	require.ErrorContains(t, <-left, `region "eu"`)
	_, err = locks.Acquire(soon, "us/a")
	require.ErrorIs(t, err, quorumlock.ErrClosed)
}

func TestHomes(t *testing.T) {
	never := func(context.Context) (*quorumlock.Node, error) { panic("no name is at home here") }
	locks := New(map[string]Cluster{"eu": never, "us": never}, nil)
	_, err := locks.AcquireAll(t.Context(), []string{"eu/a", "us/b"})
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
	require.EqualError(t, err, `quorumlock: invalid names: "eu/a" and "us/b": must belong to the same region, but belong to "eu" and "us"`)
	_, err = locks.Describe(t.Context(), "invoice/4711")
	require.EqualError(t, err, `quorumlock: invalid name: "invoice/4711": must belong to one of the regions ["eu" "us"], but maps to "invoice"`)
	_, err = locks.AcquireAll(t.Context(), nil)
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
	for _, err := range locks.List(t.Context(), "asia/") {
		require.ErrorIs(t, err, quorumlock.ErrInvalid)
	}

	denied := func(context.Context) (*quorumlock.Node, error) { return nil, quorumlock.ErrDenied }
	locks = New(map[string]Cluster{"eu": never, "us": denied}, func(tenant string) string {
		return map[string]string{"tenant-1": "eu", "tenant-2": "us"}[tenant]
	})
	_, err = locks.Acquire(t.Context(), "tenant-2/invoice/4711")
	require.ErrorIs(t, err, quorumlock.ErrDenied)
	require.ErrorContains(t, err, `region "us"`)
	var none context.Context // nil on purpose
	_, err = locks.Acquire(none, "tenant-2/invoice/4711")
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
	require.ErrorIs(t, locks.Shutdown(none), quorumlock.ErrInvalid)
}

// What was never reached does not keep a process from ending, nor is it connected to afterwards.
func TestShutdownWhileItConnects(t *testing.T) {
	called := make(chan struct{})
	locks := New(map[string]Cluster{"us": func(ctx context.Context) (*quorumlock.Node, error) {
		select {
		case called <- struct{}{}:
		case <-ctx.Done():
		}
		<-ctx.Done()
		return nil, ctx.Err()
	}}, nil)
	failed := make(chan error)
	go func() {
		_, err := locks.Acquire(t.Context(), "us/a")
		failed <- err
	}()
	<-called
	require.NoError(t, locks.Shutdown(t.Context()))
	require.ErrorIs(t, <-failed, quorumlock.ErrClosed)
	_, err := locks.Acquire(t.Context(), "us/a")
	require.ErrorIs(t, err, quorumlock.ErrClosed)
}
