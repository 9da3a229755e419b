package app_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const patience = testenv.Patience

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func open(t *testing.T, opts quorumlock.Options) *quorumlock.Node {
	opts.SessionTTL = testcluster.SessionTTL
	n, err := quorumlock.Open(opts)
	require.NoError(t, err)
	t.Cleanup(func() { _ = n.Close() })
	return n
}

// dev is quorumlock.Dev at an address that no other test can take before the replica listens.
func dev(t *testing.T) quorumlock.Options {
	o := quorumlock.Dev()
	o.Address = testenv.FreeAddresses(t, 1)[0]
	o.Members[o.ReplicaID] = o.Address
	return o
}

// openInBubble is open on simulated time, on a network without other replicas. The directory is real.
func openInBubble(t *testing.T, o quorumlock.Options) *quorumlock.Node {
	network := lab.NewNetwork(1)
	probe.Install(&o, &lab.Hardware{Listen: network.Listen, Dial: network.Dial, Faults: network.PeerFaults, Disk: lab.MachineDisk, Clock: lab.NewClock().Now})
	return open(t, o)
}

// All processes have the same variables but for the address, which says who each is.
func TestFromEnv(t *testing.T) {
	members := map[uint64]string{1: "app-1:7000", 2: "app-2:7000", 3: "app-3:7000"}
	with := func(changes map[string]string) (quorumlock.Options, error) {
		env := map[string]string{
			"QUORUMLOCK_MEMBERS": "1=app-1:7000, 2=app-2:7000,\n3=app-3:7000", "QUORUMLOCK_ADDRESS": "app-2:7000",
			"QUORUMLOCK_DIR": "/data", "QUORUMLOCK_LISTEN": ":7000", "QUORUMLOCK_ZONE": "eu-1b",
		}
		maps.Copy(env, changes)
		return app.FromEnv(func(name string) string { return env[name] })
	}
	o, err := with(nil)
	require.NoError(t, err)
	require.Equal(t, quorumlock.Options{ReplicaID: 2, Address: "app-2:7000", Members: members, Dir: "/data", Listen: ":7000", Zone: "eu-1b"}, o)

	lost := map[string]string{"QUORUMLOCK_JOIN": "4=app-2:7000 5=app-2:7000 6=app-6:7000"}
	o, err = with(lost)
	require.NoError(t, err)
	require.Equal(t, uint64(5), o.ReplicaID, "the last that came to this address")
	require.True(t, o.Join)
	require.Empty(t, o.Members)
	require.Equal(t, map[uint64]string{1: "app-1:7000", 3: "app-3:7000"}, o.Contacts, "they are told that it waits to be added")
	lost["QUORUMLOCK_ADDRESS"] = "app-1:7000"
	o, err = with(lost)
	require.NoError(t, err)
	require.Equal(t, uint64(1), o.ReplicaID)
	require.Equal(t, members, o.Members, "the initial members are the same for ever")

	for _, c := range []struct {
		changes map[string]string
		says    string
	}{
		{map[string]string{"QUORUMLOCK_ADDRESS": ""}, "QUORUMLOCK_DEV=1"},
		{map[string]string{"QUORUMLOCK_DIR": ""}, "QUORUMLOCK_DIR is not set"},
		{map[string]string{"QUORUMLOCK_ADDRESS": "app-7:7000"}, "needs its id"},
		{map[string]string{"QUORUMLOCK_MEMBERS": "app-1:7000,app-2:7000"}, "not an id=address pair"},
		{map[string]string{"QUORUMLOCK_MEMBERS": "1=app-1:7000,1=app-2:7000"}, "listed twice"},
		{map[string]string{"QUORUMLOCK_JOIN": "6="}, "QUORUMLOCK_JOIN"},
		{map[string]string{"QUORUMLOCK_DEV": "maybe"}, `QUORUMLOCK_DEV: "maybe" must be 1`},
		{map[string]string{"QUORUMLOCK_DEV": "1"}, "both set"},
	} {
		_, err := with(c.changes)
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.ErrorContains(t, err, c.says)
	}
	o, err = with(map[string]string{"QUORUMLOCK_DEV": "1", "QUORUMLOCK_ADDRESS": ""})
	require.NoError(t, err)
	require.NoError(t, open(t, o).Ready(t.Context()))
}

// A request that is under way when the program is told to end finishes under its lock. A job ends at once, the node last.
func TestServeEndsInOrder(t *testing.T) {
	addresses, release, err := ports.Claim("127.0.0.1", 1)
	require.NoError(t, err)
	defer release()
	node := open(t, dev(t))
	working, finish := make(chan struct{}), make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("/pay", func(w http.ResponseWriter, r *http.Request) {
		err := node.Do(r.Context(), "invoice", func(ctx context.Context, _ fencing.Token) error {
			close(working)
			<-finish
			return ctx.Err()
		})
		w.WriteHeader(app.HTTPStatus(err))
	})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	served, jobEnded := make(chan error, 1), make(chan struct{})
	go func() {
		served <- app.Serve(ctx, node, &http.Server{Addr: addresses[0], Handler: mux}, func(ctx context.Context) error {
			defer close(jobEnded)
			<-ctx.Done()
			return fmt.Errorf("told to end: %w", ctx.Err())
		})
	}()
	answered := make(chan int, 1)
	go func() {
		defer http.DefaultClient.CloseIdleConnections()
		for ; ; testenv.Breathe() { // until the server listens
			r, err := http.Get("http://" + addresses[0] + "/pay")
			if err == nil {
				_ = r.Body.Close()
				answered <- r.StatusCode
				return
			} else if t.Context().Err() != nil {
				return
			}
		}
	}()
	<-working
	stop()
	<-jobEnded
	require.Eventually(t, func() bool {
		c, err := net.Dial("tcp", addresses[0])
		if err == nil {
			_ = c.Close()
		}
		return err != nil
	}, patience, time.Millisecond, "it accepts no more")
	require.NoError(t, node.Status().Err)
	close(finish)
	require.Equal(t, http.StatusOK, <-answered)
	require.NoError(t, <-served)
	require.ErrorIs(t, node.Status().Err, quorumlock.ErrClosed)
}

// A router must be able to end the connection of a stalled client, or that client could keep a lock from moving.
func TestServeLetsARouterReachAHiddenConnection(t *testing.T) {
	addresses, release, err := ports.Claim("127.0.0.1", 1)
	require.NoError(t, err)
	defer release()
	type ownKey struct{}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var own any
	var cutErr, readErr error
	server := &http.Server{
		Addr:        addresses[0],
		ConnContext: func(ctx context.Context, _ net.Conn) context.Context { return context.WithValue(ctx, ownKey{}, "kept") },
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer stop()
			own = r.Context().Value(ownKey{})
			if cutErr = routing.Cut(struct{ http.ResponseWriter }{w}, r, true /* isLastResort */); cutErr == nil {
				_, readErr = r.Body.Read(make([]byte, 1))
			}
		}),
	}
	node, served := open(t, dev(t)), make(chan error, 1)
	go func() { served <- app.Serve(ctx, node, server) }()
	var conn net.Conn
	require.Eventually(t, func() bool {
		conn, err = net.Dial("tcp", addresses[0])
		return err == nil
	}, patience, time.Millisecond)
	defer conn.Close()
	fmt.Fprint(conn, "POST / HTTP/1.1\r\nHost: pod\r\nContent-Length: 10\r\n\r\n")
	require.NoError(t, <-served)
	require.Equal(t, "kept", own)
	require.NoError(t, cutErr)
	require.ErrorIs(t, readErr, os.ErrDeadlineExceeded)
}

// What fails ends the rest, and is what Serve returns.
func TestServeReturnsWhatFailed(t *testing.T) {
	until := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	failed := errors.New("failed")
	err := app.Serve(t.Context(), open(t, dev(t)), nil, until, func(context.Context) error { return failed })
	require.ErrorIs(t, err, failed)

	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	err = app.Serve(t.Context(), open(t, dev(t)), &http.Server{Addr: l.Addr().String()}, until)
	require.ErrorContains(t, err, "in use")
}

// A replica without a server stays in its cluster when its jobs are done.
func TestServeLastsUntilTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := openInBubble(t, quorumlock.Dev())
		require.NoError(t, node.Ready(t.Context()))
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		require.NoError(t, app.Serve(ctx, node, nil, func(context.Context) error { return nil }))
		require.Error(t, ctx.Err())
	})
}

func TestProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ask := func(h http.Handler) (int, string) {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, testenv.Local(httptest.NewRequest(http.MethodGet, "/", nil)))
			text, err := io.ReadAll(w.Body)
			require.NoError(t, err)
			return w.Code, string(text)
		}
		node := openInBubble(t, quorumlock.Dev())
		require.NoError(t, node.Ready(t.Context()))
		for _, h := range []http.Handler{app.Live(node), app.Ready(node)} {
			code, _ := ask(h)
			require.Equal(t, http.StatusOK, code)
		}
		code, text := ask(app.Live(node, func() error { return nil }, func() error { return errors.New("it hangs") }))
		require.Equal(t, http.StatusServiceUnavailable, code)
		require.Equal(t, "it hangs\n", text)

		lonely := quorumlock.Dev()
		lonely.Members[2] = "127.0.0.1:1" // where nobody is
		minority := openInBubble(t, lonely)
		code, _ = ask(app.Live(minority))
		require.Equal(t, http.StatusOK, code, "a restart would not help")
		code, _ = ask(app.Ready(minority))
		require.Equal(t, http.StatusServiceUnavailable, code)

		require.NoError(t, node.Close())
		for _, h := range []http.Handler{app.Live(node), app.Ready(node)} {
			code, _ := ask(h)
			require.Equal(t, http.StatusServiceUnavailable, code)
		}
	})
}

func TestCodes(t *testing.T) {
	for _, c := range []struct {
		err  error
		http int
		grpc uint32
	}{
		{nil, 200, 0},
		{errors.New("own"), 500, 2},
		{fmt.Errorf("paying: %w", &fencing.StaleError{}), 409, 10},
		{&quorumlock.LostError{Cause: quorumlock.ErrNoQuorum}, 409, 10},
		{errors.Join(&quorumlock.HeldError{}, context.DeadlineExceeded), 409, 10},
		{errors.Join(quorumlock.ErrNoQuorum, context.DeadlineExceeded), 503, 14},
		{&quorumlock.QuotaError{}, 429, 8},
		{&quorumlock.InvalidError{What: "name"}, 400, 3},
		{context.DeadlineExceeded, 504, 4},
	} {
		require.Equal(t, c.http, app.HTTPStatus(c.err), "%v", c.err)
		require.Equal(t, c.grpc, app.GRPCCode(c.err), "%v", c.err)
	}
}
