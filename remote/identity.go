package remote

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// minIdentity is the length of the shortest identity that nobody can guess.
const minIdentity = 16

// An identity is by what a client is known again.
type identity struct {
	link.Identity
	// verbatim is the Secret that earlier versions make of the same bytes, line end included. It is nil if that is no other one.
	verbatim []byte
}

// identity returns by what the client is to be known again, or nil.
func (o *Options) identity() (*identity, error) {
	id, secret := new(identity), o.Identity
	switch {
	case o.IdentityFile != "" && secret != nil:
		return nil, fmt.Errorf("%w: Identity and IdentityFile are both set", quorumlock.ErrOptions)
	case o.IdentityFile != "":
		lock, err := os.OpenFile(o.IdentityFile+".lock", os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return nil, fmt.Errorf("remote: IdentityFile: %w", err)
		}
		id.Release = func() { _ = lock.Close() }
		if err := lockFile(lock); err != nil {
			id.Release()
			return nil, fmt.Errorf("remote: IdentityFile %s: another process uses it: %w", o.IdentityFile, err)
		}
		if secret, err = readIdentity(o.IdentityFile); err != nil {
			id.Release()
			return nil, fmt.Errorf("remote: IdentityFile: %w", err)
		}
		// The identity is the whole content of its file, also for older versions. So the cluster has a file of its own.
		cluster := o.IdentityFile + ".cluster"
		if id.Cluster, err = os.ReadFile(cluster); err != nil && !errors.Is(err, os.ErrNotExist) {
			id.Release()
			return nil, fmt.Errorf("remote: IdentityFile: %w", err)
		}
		id.Cluster = typed.Text(id.Cluster)
		id.Remember = func(text []byte) error { return writeWhole(cluster, text) }
	case secret == nil:
		return nil, nil
	}
	if len(secret) < minIdentity {
		if id.Release != nil {
			id.Release()
		}
		return nil, fmt.Errorf("%w: the identity has %d bytes: must be at least %d, which nobody can guess", quorumlock.ErrOptions, len(secret), minIdentity)
	}
	bare := bareSecret
	if o.IdentityFile == "" {
		bare = withoutLineEnd
	}
	sum, verbatim := sha256.Sum256(bare(secret)), sha256.Sum256(secret)
	if id.Secret = sum[:]; verbatim != sum {
		id.verbatim = verbatim[:]
	}
	return id, nil
}

// bareSecret returns a secret without what an editor or a shell adds: line ends, and to text also white space and a byte-order
// mark. It leaves at least minIdentity bytes, since random ones may look like a line end.
func bareSecret(secret []byte) []byte {
	trimmed := bytes.TrimRight(secret, "\r\n")
	text := bytes.Trim(typed.Text(trimmed), " \t\r\n")
	if len(text) >= minIdentity && !bytes.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		return text
	}
	return secret[:max(len(trimmed), min(len(secret), minIdentity))]
}

// withoutLineEnd is bareSecret for bytes that a program gives. It may have appended a number to a common secret, so two of
// the same length must stay different.
func withoutLineEnd(secret []byte) []byte {
	if line, ok := bytes.CutSuffix(secret, []byte("\n")); ok {
		if line = bytes.TrimSuffix(line, []byte("\r")); len(line) >= minIdentity {
			return line
		}
	}
	return secret
}

// connect opens the client of an identity, which may be nil. Only the cluster knows whether a line end is new, or is part of
// an identity under which an earlier version holds locks. So that one is resumed first, and kept if it has any.
func (id *identity) connect(ctx context.Context, open func(*link.Identity) (*quorumlock.Node, error)) (node *quorumlock.Node, err error) {
	if id == nil {
		return open(nil)
	}
	release := func() {
		if id.Release != nil {
			id.Release()
		}
	}
	defer func() {
		if err != nil {
			release()
		}
	}()
	if id.verbatim != nil {
		var discarded atomic.Bool
		former := id.Identity
		former.Secret, former.Release = id.verbatim, func() {
			if !discarded.Load() { // else the file stays locked for the next client
				release()
			}
		}
		if node, err = open(&former); err != nil || len(node.Resumed()) > 0 {
			return node, err
		}
		discarded.Store(true)
		_ = node.Shutdown(ctx) // it holds nothing, so a failure only leaves it to expire
	}
	return open(&id.Identity)
}

// readIdentity reads a file, which is made if it is not there.
func readIdentity(path string) ([]byte, error) {
	secret, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		secret = []byte(rand.Text())
		err = writeWhole(path, secret)
	}
	return secret, err
}

// writeWhole writes a file of which a crash leaves all or nothing. Only its owner may read it.
func writeWhole(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path)) // else a power loss could take the name, and with it the way back to the holds
}

// syncDir makes the names in dir durable, except on Windows, which cannot sync what os.Open returns. Tests replace it.
var syncDir = func(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	names, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(names.Sync(), names.Close())
}
