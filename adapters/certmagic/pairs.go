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

// maxRewrites bounds how often a pair is written again. Once is enough unless the other writer is still at work.
const maxRewrites = 4

// A file is the first half of a pair, kept until certmagic stores the second.
type file struct {
	key   string
	value []byte
}

func matches(pattern, key string) bool {
	ok, _ := path.Match(pattern, key)
	return ok
}

// Store puts value at key. If that completes a pair, it reads the first half back, and writes both again if another
// writer has replaced it.
//
// A check of the lock could not do that, since a write that passed it may arrive after the loss. Here the last of all
// writes to a pair is a second half, and its writer has read its own first half after it.
func (s Storage) Store(ctx context.Context, key string, value []byte) error {
	first, completes := s.takeFirst(key, value)
	if err := s.Storage.Store(ctx, key, value); err != nil {
		return err
	}
	if !completes {
		s.keepFirst(key, value)
		return nil
	}
	for rewrites := 0; ; rewrites++ {
		now, err := s.Load(ctx, first.key)
		if err == nil && bytes.Equal(now, first.value) {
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

// keepFirst remembers a file if it begins a pair. What is stored outside any lock, such as an import, begins none.
func (s *Storage) keepFirst(key string, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch dir := path.Dir(key); {
	case len(s.holds) == 0:
	case matches(siteKey, key):
		s.firsts[dir] = append(s.firsts[dir], file{key, bytes.Clone(value)})
	case matches(account, key): // only the latest, since nothing in an account tells which key is its own
		s.firsts[dir] = []file{{key, bytes.Clone(value)}}
	}
}

// takeFirst forgets and returns the first half of the pair that a file completes.
func (s *Storage) takeFirst(key string, value []byte) (file, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dir := path.Dir(key)
	i := slices.IndexFunc(s.firsts[dir], func(first file) bool {
		if !matches(siteCert, key) {
			return matches(accountKey, key)
		}
		_, err := tls.X509KeyPair(value, first.value)
		return err == nil
	})
	if i < 0 {
		return file{}, false
	}
	first := s.firsts[dir][i]
	if s.firsts[dir] = slices.Delete(s.firsts[dir], i, i+1); len(s.firsts[dir]) == 0 {
		delete(s.firsts, dir)
	}
	return first, true
}
