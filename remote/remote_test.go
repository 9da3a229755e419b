package remote

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

func TestMain(m *testing.M) {
	testenv.WaitInParallel()
	m.Run()
}

// A cluster is five replicas that serve clients.
type cluster struct {
	t       *testing.T
	web     map[uint64]string
	nodes   map[uint64]*testcluster.Node
	servers map[uint64]*http.Server
	machine // of the servers and their clients
}

// newCluster runs on loopback in real time. Its test must not be parallel: on a busy machine, the replicas of several
// clusters in one process starve each other.
func newCluster(t *testing.T) *cluster {
	return serveCluster(t, testcluster.NewOn(t, testcluster.Loopback, testcluster.Members(5)), realMachine(t))
}

// newSimulatedCluster is newCluster for a bubble.
func newSimulatedCluster(t *testing.T) *cluster {
	replicas := testcluster.New(t, testcluster.Members(5))
	return serveCluster(t, replicas, simulatedMachine(replicas))
}

func serveCluster(t *testing.T, replicas *testcluster.Cluster, m machine) *cluster {
	c := &cluster{t: t, machine: m, web: map[uint64]string{}, nodes: map[uint64]*testcluster.Node{}, servers: map[uint64]*http.Server{}}
	for _, n := range replicas.Nodes {
		id := n.Options.ReplicaID
		n.Options.SessionTTL = testcluster.SessionTTL
		c.nodes[id], c.web[id] = n, m.newAddress()
		c.open(id)
		t.Cleanup(func() { require.NoError(t, c.servers[id].Close()) })
	}
	replicas.AwaitHealthy(testenv.Patience)
	return c
}

func (c *cluster) soon() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	c.t.Cleanup(cancel)
	return ctx
}

func (c *cluster) open(id uint64) {
	c.servers[id] = c.serve(c.t, c.web[id], NewHandler(c.nodes[id].Start().Node, HandlerOptions{Authorize: allowAll}))
}

func (c *cluster) close(id uint64) {
	require.NoError(c.t, c.nodes[id].Shutdown(c.soon()))
	require.NoError(c.t, c.servers[id].Close())
}

func (c *cluster) connect() *quorumlock.Node {
	o := Options{SessionTTL: time.Minute}
	for _, address := range c.web {
		o.Replicas = append(o.Replicas, "http://"+address)
	}
	n, err := connectOver(c.soon(), o, c.dial, c.base)
	require.NoError(c.t, err)
	c.t.Cleanup(func() {
		begun := time.Now()
		require.NoError(c.t, n.Shutdown(c.soon()))
		require.Less(c.t, time.Since(begun), sessions.Lease(o.SessionTTL), "its link ends when the cluster forgets it")
	})
	return n
}

// All replicas are restarted in turn while clients hold locks and work. No client loses a hold, and no two are
// in one lock. With QUORUMLOCK_TEST_LONG=1 there are 200 clients.
func TestRollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, clients := newSimulatedCluster(t), 10
		if os.Getenv(testenv.LongVar) != "" {
			clients = 200
		}
		var holds []*quorumlock.Hold
		var work sync.WaitGroup
		stop := make(chan struct{})
		var mu sync.Mutex
		var last fencing.Token
		var done atomic.Int64
		for i := range clients {
			client := c.connect()
			for _, prefix := range []string{"", quorumlock.FastPrefix} {
				h, err := client.Acquire(c.soon(), fmt.Sprintf("%sown %d", prefix, i))
				require.NoError(t, err)
				holds = append(holds, h)
			}
			work.Go(func() {
				for ; ; testenv.Breathe() {
					select {
					case <-stop:
						return
					default:
					}
					err := client.Do(c.soon(), "shared work", func(_ context.Context, token fencing.Token) error {
						if !mu.TryLock() {
							return fmt.Errorf("two at once")
						}
						defer mu.Unlock()
						if token <= last {
							return fmt.Errorf("token %d after %d", token, last)
						}
						last = token
						done.Add(1)
						return nil
					})
					if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		for id := uint64(1); id <= 5; id++ {
			c.close(id)
			c.open(id)
			require.NoError(t, c.nodes[id].Ready(c.soon()))
			before := done.Load()
			testenv.Eventually(t, "the work goes on", func() bool { return done.Load() > before+2 || t.Failed() })
		}
		close(stop)
		work.Wait()
		for _, h := range holds {
			require.NoError(t, h.Err())
			require.NoError(t, h.Validate(c.soon()))
		}
	})
}

func TestConnectWithoutReplicas(t *testing.T) {
	t.Parallel()
	_, err := Connect(t.Context(), Options{})
	require.ErrorIs(t, err, quorumlock.ErrOptions)
	_, err = Connect(t.Context(), Options{Replicas: []string{"ftp://127.0.0.1:1"}})
	require.ErrorIs(t, err, quorumlock.ErrOptions)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err = Connect(ctx, Options{Replicas: []string{"http://" + testenv.FreeAddresses(t, 1)[0]}})
	require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// A name that has the addresses of all replicas leads to each in turn, and is looked up for each link.
func TestEachAddressOfAName(t *testing.T) {
	reached := make(chan string, 1)
	serve := func(address string) string {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Skip("this machine has one loopback address only: ", err)
		}
		s := &http.Server{Protocols: Protocols(), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			reached <- r.Host + " at " + l.Addr().(*net.TCPAddr).IP.String()
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", linkProtocol)
			w.WriteHeader(http.StatusSwitchingProtocols)
		})}
		go func() { _ = s.Serve(l) }()
		t.Cleanup(func() { _ = s.Close() })
		_, port, err := net.SplitHostPort(l.Addr().String())
		require.NoError(t, err)
		return port
	}
	port := serve("127.0.0.1:0")
	serve("127.0.0.2:" + port)
	serve("127.0.0.3:" + port)
	d := newDialer([]*url.URL{{Scheme: "http", Host: "replicas.test:" + port, Path: "/"}}, nil, nil)
	addresses := []string{"127.0.0.3", "127.0.0.1"}
	d.lookup = func(_ context.Context, host string) ([]string, error) {
		require.Equal(t, "replicas.test", host)
		slices.Reverse(addresses) // as name servers do
		return slices.Clone(addresses), nil
	}
	follow := func(times int) map[string]bool {
		seen := make(map[string]bool)
		for range times {
			s, err := d.dial(t.Context())
			require.NoError(t, err)
			seen[<-reached] = true
			s.Close()
		}
		return seen
	}
	name := "replicas.test:" + port + " at 127.0.0."
	require.Equal(t, map[string]bool{name + "1": true, name + "3": true}, follow(2))
	addresses = []string{"127.0.0.2"} // one has moved, and the other is gone
	require.Equal(t, map[string]bool{name + "2": true}, follow(2))
}
