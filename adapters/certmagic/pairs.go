package certmagiclock

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"path"
	"slices"
)

// certmagic saves two kinds of pairs, each with two calls of Store: a private key and then its certificate, and an
// account and then its private key. These patterns match their files, in that order.
const (
	siteKey, siteCert   = "certificates/*/*/*.key", "certificates/*/*/*.crt"
	account, accountKey = "acme/*/users/*/*.json", "acme/*/users/*/*.key"
)

// maxRewrites bounds how often a pair is rewritten. Once is enough unless the other writer is still active.
const maxRewrites = 4

// A pendingFile is the first half of a pair. It is kept in memory until certmagic stores the second half.
type pendingFile struct {
	key   string
	value []byte
}

func matches(pattern, key string) bool {
	ok, _ := path.Match(pattern, key)
	return ok
}

// Store puts value at key. If that completes a pair (a private key and its certificate, or an account and its key),
// Store reads the first half back, and rewrites both if another writer has replaced it.
//
// Two writers can exist after a replica has lost certmagic's lock: that replica, and the next holder of the lock.
// Checking the lock would not be enough, since a write that passed the check may arrive after the lock is lost. The
// read-back ensures that both halves end up coming from the same writer: the last write to a pair is always a second
// half, and its writer then finds its own first half in the storage.
func (s Storage) Store(ctx context.Context, key string, value []byte) error {
	first, completes := s.takePendingFile(key, value)
	if err := s.Storage.Store(ctx, key, value); err != nil {
		return err
	}
	if !completes {
		s.recordPendingFile(key, value)
		return nil
	}
	for rewrites := 0; ; rewrites++ {
		stored, err := s.Load(ctx, first.key)
		if err == nil && bytes.Equal(stored, first.value) {
			return nil
		}
		if rewrites == maxRewrites {
			return errors.Join(fmt.Errorf("certmagiclock: %s does not read back as it was stored", first.key), err)
		}
		if err := s.Storage.Store(ctx, first.key, first.value); err != nil {
			return err
		}
		if err := s.Storage.Store(ctx, key, value); err != nil {
			return err
		}
	}
}

// recordPendingFile remembers a file if it is the first half of a pair. It ignores files stored while no lock is held,
// such as imports.
func (s *Storage) recordPendingFile(key string, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch dir := path.Dir(key); {
	case len(s.holds) == 0:
	case matches(siteKey, key):
		s.pendingFiles[dir] = append(s.pendingFiles[dir], pendingFile{key, bytes.Clone(value)})
	case matches(account, key): // keep only the latest: unlike a certificate, an account cannot be matched to its private key
		s.pendingFiles[dir] = []pendingFile{{key, bytes.Clone(value)}}
	}
}

// takePendingFile removes and returns the first half of the pair that a file completes, if any.
func (s *Storage) takePendingFile(key string, value []byte) (pendingFile, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dir := path.Dir(key)
	i := slices.IndexFunc(s.pendingFiles[dir], func(first pendingFile) bool {
		if !matches(siteCert, key) {
			return matches(accountKey, key)
		}
		_, err := tls.X509KeyPair(value, first.value)
		return err == nil
	})
	if i < 0 {
		return pendingFile{}, false
	}
	first := s.pendingFiles[dir][i]
	if s.pendingFiles[dir] = slices.Delete(s.pendingFiles[dir], i, i+1); len(s.pendingFiles[dir]) == 0 {
		delete(s.pendingFiles, dir)
	}
	return first, true
}
