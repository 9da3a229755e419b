package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// The clients of one address go on to all others, and each meets every address in any run of one round.
func TestDialersSpread(t *testing.T) {
	for _, replicas := range []string{"a,b,c,d,e", "all", "a,two,c"} {
		urls, err := parseReplicas([]string{replicas}, nil)
		require.NoError(t, err)
		hosts := map[string][]string{"all": {"a", "b", "c", "d", "e"}, "two": {"b", "d", "e"}}
		afterA := map[string]int{}
		for range 500 {
			d := newDialer(urls, nil, nil)
			d.lookup = func(_ context.Context, host string) ([]string, error) {
				if all := hosts[host]; all != nil {
					slices.Reverse(all) // as name servers do
					return slices.Clone(all), nil
				}
				return []string{host}, nil
			}
			var order []string
			for range 20 {
				_, address, err := d.nextAddress(t.Context())
				require.NoError(t, err)
				order = append(order, address)
			}
			for round := d.addressCount(); len(order) > round+5; order = order[1:] {
				require.Len(t, slices.Compact(slices.Sorted(slices.Values(order[:round]))), 5)
			}
			afterA[order[slices.Index(order, "a:http")+1]]++
		}
		require.Len(t, afterA, 4, replicas)
	}
}

// With as many slots as addresses, a shared rotation would give each slot the same address on every turn.
func TestEachSlotTriesEveryAddress(t *testing.T) {
	urls, err := parseReplicas([]string{"a,b,c"}, nil)
	require.NoError(t, err)
	dialed := make(chan string, 1)
	d := newDialer(urls, nil, nil)
	d.lookup = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	d.dialTCP = func(_ context.Context, _, address string) (net.Conn, error) {
		dialed <- address
		return nil, errors.New("refused")
	}
	route := d.route()
	slots := []link.Dial{route.NewDialSlot(), route.NewDialSlot(), route.NewDialSlot()}
	tried := make([][]string, len(slots))
	for range route.Addresses() {
		for slot, dial := range slots {
			_, err := dial(t.Context())
			require.ErrorContains(t, err, "refused")
			tried[slot] = append(tried[slot], <-dialed)
		}
	}
	for _, addresses := range tried {
		require.ElementsMatch(t, []string{"a:http", "b:http", "c:http"}, addresses)
	}
}

func patiently(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	t.Cleanup(cancel)
	return ctx
}

// gateway serves a node behind a check of the Authorization header, which it repeats in a refusal.
func gateway(t *testing.T, node *quorumlock.Node, status int, admits func(authorization string) bool) (address string) {
	h := NewHandler(node, HandlerOptions{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); !admits(got) {
			user, password, _ := r.BasicAuth()
			http.Error(w, "not with "+got+user+password, status)
			return
		}
		h.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestCredentials(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	nobody := func(string) bool { return false }
	t.Run("password, and other addresses refuse it", func(t *testing.T) {
		admits := gateway(t, node, 401, func(got string) bool { return got == "Basic dXNlcjpwQHNz" })
		refuses := gateway(t, node, 403, nobody)
		for range 5 { // the order is random
			client, err := Connect(patiently(t), Options{Replicas: []string{refuses, "user:p%40ss@" + admits, refuses}})
			require.NoError(t, err)
			require.NoError(t, client.Shutdown(patiently(t)))
		}
	})
	t.Run("a new token for each link", func(t *testing.T) {
		var issued, latest atomic.Int64
		o := Options{Token: func(context.Context) (string, error) {
			if n := issued.Add(1); n > 1 {
				return fmt.Sprintln(n), nil
			}
			return "", errors.New("the issuer is away")
		}}
		o.Replicas = []string{gateway(t, node, 401, func(got string) bool {
			var n int64
			_, err := fmt.Sscanf(got, "Bearer %d", &n)
			return err == nil && latest.Swap(n) < n
		})}
		client, err := Connect(patiently(t), o)
		require.NoError(t, err)
		defer client.Close()
		ofLink := latest.Load()
		urls, err := parseReplicas(o.Replicas, nil)
		require.NoError(t, err)
		further, err := newDialer(urls, nil, o.Token).dial(patiently(t))
		require.NoError(t, err)
		further.Close()
		require.Greater(t, latest.Load(), ofLink, "a connection for the fast tier has one too")
	})
	t.Run("refused", func(t *testing.T) {
		token := func(context.Context) (string, error) { return "hidden", nil }
		for _, status := range []int{401, 403} {
			address := gateway(t, node, status, nobody)
			for _, o := range []Options{
				{Replicas: []string{address}},
				{Replicas: []string{"hidden:hidden@" + address, "hidden@" + address + "/?key=hidden"}},
				{Replicas: slices.Repeat([]string{address}, 8), Token: token}, // enough attempts for a warning
			} {
				logged := make(logLines, 100)
				o.Logger = slog.New(slog.NewTextHandler(logged, nil))
				_, err := Connect(patiently(t), o)
				require.ErrorIs(t, err, quorumlock.ErrDenied)
				require.NotErrorIs(t, err, quorumlock.ErrNoQuorum)
				require.NotErrorIs(t, err, context.DeadlineExceeded)
				require.ErrorContains(t, err, http.StatusText(status))
				require.NotContains(t, err.Error(), "hidden")
				if o.Token != nil {
					warning := <-logged
					require.Contains(t, warning, http.StatusText(status))
					require.NotContains(t, warning, "hidden")
				}
			}
		}
		_, err := Connect(patiently(t), Options{Replicas: []string{"u:hidden@127.0.0.1:1"}, Token: token})
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.NotContains(t, err.Error(), "hidden")
	})
	t.Run("ctx ends after the first refusal", func(t *testing.T) {
		ctx, cancel := context.WithCancel(patiently(t))
		var asked atomic.Int64
		address := gateway(t, node, 401, func(string) bool {
			if asked.Add(1) == 2 {
				cancel()
			}
			return false
		})
		_, err := Connect(ctx, Options{Replicas: slices.Repeat([]string{address}, 5)})
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		require.NotErrorIs(t, err, quorumlock.ErrNoQuorum)
	})
}

// A tls.Config may be shared with other HTTP clients, which add h2 to it.
func TestSharedTLSConfig(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(NewHandler(testcluster.Single(t, quorumlock.Options{}), HandlerOptions{}))
	server.EnableHTTP2, server.TLS = true, &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	server.StartTLS()
	defer server.Close()
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	replicas := []string{server.Listener.Addr().String()}
	for _, protocols := range [][]string{nil, {"h2", "http/1.1"}, {"http/1.1"}} {
		conf := &tls.Config{RootCAs: roots, NextProtos: slices.Clone(protocols)}
		proxy, err := NewProxy(replicas, conf)
		require.NoError(t, err)
		r := testenv.Local(httptest.NewRequest(http.MethodPost, quorumlockv1connect.LockServiceDescribeProcedure, strings.NewReader(`{"name":"a"}`)))
		r.Header.Set("Content-Type", "application/json")
		require.Equal(t, http.StatusOK, answerOf(proxy, r).Code)
		client, err := Connect(patiently(t), Options{Replicas: replicas, TLS: conf})
		require.NoError(t, err)
		require.NoError(t, client.Shutdown(patiently(t)))
		require.Equal(t, protocols, conf.NextProtos)
	}
}
