package certmagiclock

import (
	"context"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const site = "app.example.com"

// openNodes opens five replicas. A slow machine costs none of them its locks.
func openNodes(t *testing.T) *locktest.Cluster {
	return testcluster.Locktest(t, locktest.Config{})
}

// An authority is an ACME server that believes everyone, and counts what it issues.
type authority struct {
	*httptest.Server
	issued atomic.Int64
}

func openAuthority(t *testing.T) *authority {
	t.Setenv("PEBBLE_VA_ALWAYS_VALID", "1")
	t.Setenv("PEBBLE_VA_NOSLEEP", "1")
	t.Setenv("PEBBLE_WFE_NONCEREJECT", "0")
	quiet, store := log.New(io.Discard, "", 0), db.NewMemoryStore()
	profiles := map[string]ca.Profile{"default": {ValidityPeriod: 90 * 24 * 3600}}
	frontend := wfe.New(quiet, store, va.New(quiet, 0, 0, false, "", store), ca.New(quiet, store, "", "ecdsa", 0, 1, profiles),
		nil, false, false, 0, 0)
	handler := frontend.Handler()
	a := &authority{}
	a.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/finalize-order/") {
			a.issued.Add(1)
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(a.Close)
	return a
}

// manager returns certmagic as one replica has it.
func (a *authority) manager(t *testing.T, storage certmagic.Storage, port int) (*certmagic.Config, *certmagic.Cache) {
	var config *certmagic.Config
	cache := certmagic.NewCache(certmagic.CacheOptions{
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return config, nil },
		Logger:           zap.NewNop(),
	})
	t.Cleanup(cache.Stop)
	config = certmagic.New(cache, certmagic.Config{Storage: storage, Logger: zap.NewNop()})
	trusted := x509.NewCertPool()
	trusted.AddCert(a.Certificate())
	config.Issuers = []certmagic.Issuer{certmagic.NewACMEIssuer(config, certmagic.ACMEIssuer{
		CA: a.URL + wfe.DirectoryPath, TrustedRoots: trusted, Agreed: true, Email: "ops@example.com",
		ListenHost: "127.0.0.1", AltTLSALPNPort: port, DisableHTTPChallenge: true, Logger: zap.NewNop(),
	})}
	return config, cache
}

// Five replicas want the same certificate at once, from an ACME server. One obtains it, and all serve it.
func TestFiveReplicasObtainOneCertificate(t *testing.T) {
	nodes, a, shared := openNodes(t), openAuthority(t), &certmagic.FileStorage{Path: t.TempDir()}
	addresses, release, err := ports.Claim("127.0.0.1", 1)
	require.NoError(t, err)
	defer release()
	_, port, err := net.SplitHostPort(addresses[0])
	require.NoError(t, err)
	alpn, err := strconv.Atoi(port)
	require.NoError(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	var replicas errgroup.Group
	var caches []*certmagic.Cache
	for i := range 5 {
		config, cache := a.manager(t, NewStorage(nodes.Node(uint64(i+1)), shared), alpn)
		caches = append(caches, cache)
		replicas.Go(func() error { return config.ManageSync(ctx, []string{site}) })
	}
	require.NoError(t, replicas.Wait())
	require.EqualValues(t, 1, a.issued.Load())
	serial := caches[0].AllMatchingCertificates(site)[0].Leaf.SerialNumber
	for _, cache := range caches {
		require.Equal(t, serial, cache.AllMatchingCertificates(site)[0].Leaf.SerialNumber)
	}
}

func try(t *testing.T, s *Storage) bool {
	t.Helper()
	taken, err := s.TryLock(t.Context(), "issue")
	require.NoError(t, err)
	return taken
}

func TestLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, ctx := openNodes(t), t.Context()
		first, second := NewStorage(nodes.Node(1), nil), NewStorage(nodes.Node(2), nil)
		require.NoError(t, first.Lock(ctx, "issue"))
		require.False(t, try(t, second))
		soon, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, second.Lock(soon, "issue"), context.DeadlineExceeded)

		// The holder loses the lock, and another caller in its process gets it before the first one's Unlock.
		info, err := nodes.Node(1).Describe(ctx, prefix+"issue")
		require.NoError(t, err)
		require.NoError(t, nodes.Node(1).Admin().ForceRelease(ctx, info.Name, info.Holders[0].Token, quorumlock.Audit{By: "test", Reason: "test"}))
		require.NoError(t, first.Lock(ctx, "issue"))
		require.NoError(t, first.Unlock(ctx, "issue"))
		require.False(t, try(t, second))
		require.NoError(t, first.Unlock(ctx, "issue"))
		require.True(t, try(t, second))

		require.NoError(t, nodes.Crash(2))
		require.NoError(t, nodes.Restart(2)) // so that nobody has to wait until its lease ends
		require.NoError(t, first.Lock(ctx, "issue"))
		require.NoError(t, second.Unlock(ctx, "issue"))
		require.False(t, try(t, first))
		require.NoError(t, first.Unlock(ctx, "issue"))
		require.NoError(t, first.Unlock(ctx, "issue"), "certmagic.CleanUpOwnLocks unlocks what is unlocked later, too")
	})
}
