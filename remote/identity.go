package remote

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

// minIdentity is the length of the shortest identity that nobody can guess.
const minIdentity = 16

// identity returns by what the client is to be known again, or nil.
func (o *Options) identity() (*link.Identity, error) {
	id, secret := new(link.Identity), o.Identity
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
	sum := sha256.Sum256(secret)
	id.Secret = sum[:]
	return id, nil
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
	return os.Rename(f.Name(), path)
}
