package certmagiclock

import (
	"context"
	"crypto/tls"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/caddyserver/certmagic"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// An interrupted storage calls before ahead of each write.
type interrupted struct {
	certmagic.Storage
	before func(key string)
}

func (s interrupted) Store(ctx context.Context, key string, value []byte) error {
	s.before(key)
	return s.Storage.Store(ctx, key, value)
}

// A stall holds back the first write of a file that matches a pattern, until resume is closed.
type stall struct {
	pattern         string
	used            atomic.Bool
	reached, resume chan struct{}
}

func stallAt(pattern string) *stall {
	return &stall{pattern: pattern, reached: make(chan struct{}), resume: make(chan struct{})}
}

func (s *stall) before(key string) {
	if matches(s.pattern, key) && s.used.CompareAndSwap(false, true) {
		close(s.reached)
		<-s.resume
	}
}

func (s *stall) await(t *testing.T, ended <-chan error) {
	t.Helper()
	select {
	case <-s.reached:
	case err := <-ended:
		t.Fatalf("ended before it wrote %s: %v", s.pattern, err)
	}
}

func freePort(t *testing.T) int {
	_, port, _ := net.SplitHostPort(testenv.FreeAddresses(t, 1)[0])
	n, err := strconv.Atoi(port)
	require.NoError(t, err)
	return n
}

func revokeAll(t *testing.T, node *quorumlock.Node) {
	for info, err := range node.List(t.Context(), prefix) {
		require.NoError(t, err)
		require.NoError(t, node.Admin().ForceRelease(t.Context(), info.Name, info.Holders[0].Token, quorumlock.Audit{By: "test", Reason: "test"}))
	}
}

// stored returns the one file that matches a pattern.
func stored(t *testing.T, s certmagic.Storage, pattern string) []byte {
	t.Helper()
	keys, err := s.List(t.Context(), "", true)
	require.NoError(t, err)
	for _, key := range keys {
		if matches(pattern, key) {
			value, err := s.Load(t.Context(), key)
			require.NoError(t, err)
			return value
		}
	}
	t.Fatalf("no %s in %q", pattern, keys)
	return nil
}

// A holder stalls in a write and loses its locks. The next holder obtains the same certificate, and either finishes
// or stalls too. Then the first one's write arrives.
func TestPairsMatchAfterALoss(t *testing.T) {
	const key, cert = siteKey, siteCert
	nodes := openNodes(t)
	for name, c := range map[string]struct {
		former, next string // where each holder stalls
		sameProcess  bool
	}{
		"late certificate":                      {former: cert},
		"late certificate in one process":       {former: cert, sameProcess: true},
		"late pair within the next holder's":    {former: key, next: cert},
		"late account key":                      {former: accountKey},
		"late account within the next holder's": {former: account, next: accountKey},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
			defer cancel()
			a, shared := openAuthority(t), &certmagic.FileStorage{Path: t.TempDir()} // certmagic throttles the orders at each authority
			obtain := func(s *Storage) <-chan error {
				config, _ := a.manager(t, s, freePort(t))
				ended := make(chan error, 1)
				go func() { ended <- config.ObtainCertSync(ctx, site) }()
				return ended
			}
			former, next := stallAt(c.former), stallAt(c.next)
			storage := NewStorage(nodes.Node(1), interrupted{shared, former.before})
			formerEnded := obtain(storage)
			former.await(t, formerEnded)
			revokeAll(t, nodes.Node(1))

			if !c.sameProcess {
				storage = NewStorage(nodes.Node(2), interrupted{shared, next.before})
			}
			nextEnded := obtain(storage)
			if c.next == "" {
				require.NoError(t, <-nextEnded)
			} else {
				next.await(t, nextEnded)
			}
			close(former.resume)
			require.NoError(t, <-formerEnded)
			if c.next != "" {
				close(next.resume)
				require.NoError(t, <-nextEnded)
			}

			require.Empty(t, storage.pendingFiles)
			_, err := tls.X509KeyPair(stored(t, shared, cert), stored(t, shared, key))
			require.NoError(t, err)
			if strings.HasPrefix(c.former, "acme/") { // the authority refuses an account with another one's key
				config, _ := a.manager(t, storage, freePort(t))
				require.NoError(t, config.ObtainCertSync(ctx, "other."+site))
			}
		})
	}
}

// A forgetful storage acknowledges writes of accounts, and drops them.
type forgetful struct{ certmagic.Storage }

func (s forgetful) Store(ctx context.Context, key string, value []byte) error {
	if !matches(account, key) {
		return s.Storage.Store(ctx, key, value)
	}
	return nil
}

func TestRewritesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := NewStorage(openNodes(t).Node(1), forgetful{&certmagic.FileStorage{Path: t.TempDir()}}), t.Context()
		save := func() error {
			require.NoError(t, s.Store(ctx, "acme/ca/users/ops/ops.json", []byte("account")))
			return s.Store(ctx, "acme/ca/users/ops/ops.key", []byte("key"))
		}
		require.NoError(t, save(), "outside a lock, files are no pair")
		require.NoError(t, s.Lock(ctx, "register"))
		require.ErrorContains(t, save(), "ops.json does not read back")
	})
}
