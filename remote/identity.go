package remote

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/private"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// minIdentityLen is the minimum length in bytes of an identity, which must be unguessable.
const minIdentityLen = 16

// loadIdentity returns the identity that Identity or IdentityFile specifies, or nil if neither is set. By that
// secret, the cluster recognizes a restarted client, so that the client can resume its holds. An identity file stays locked
// until the identity's Release is called.
func (o *Options) loadIdentity() (*link.Identity, error) {
	id, secret := new(link.Identity), o.Identity
	switch {
	case o.IdentityFile != "" && secret != nil:
		return nil, fmt.Errorf("%w: Identity and IdentityFile are both set", quorumlock.ErrOptions)
	case o.IdentityFile != "":
		if err := checkIdentityPaths(o.IdentityFile); err != nil {
			return nil, fmt.Errorf("remote: IdentityFile: %w", err)
		}
		lock, err := os.OpenFile(o.IdentityFile+".lock", os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return nil, fmt.Errorf("remote: IdentityFile: %w", err)
		}
		id.Release = func() { _ = lock.Close() }
		if err := lockFile(lock); err != nil {
			id.Release()
			return nil, fmt.Errorf("remote: IdentityFile %s: another process uses it: %w", o.IdentityFile, err)
		}
		if secret, err = readOrCreateIdentity(o.IdentityFile); err != nil {
			id.Release()
			return nil, fmt.Errorf("remote: IdentityFile: %w", err)
		}
		// Every version reads the whole file as the identity, so the record of which cluster the client belongs to
		// needs a separate file.
		clusterFile := o.IdentityFile + ".cluster"
		if id.Cluster, err = os.ReadFile(clusterFile); err != nil && !errors.Is(err, os.ErrNotExist) {
			id.Release()
			return nil, fmt.Errorf("remote: IdentityFile: %w", err)
		}
		id.Cluster = typed.Text(id.Cluster) // undo an editor's byte-order mark or UTF-16
		id.Remember = func(record []byte) error { return writeFileAtomic(clusterFile, record) }
	case secret == nil:
		return nil, nil
	}
	if len(secret) < minIdentityLen {
		if id.Release != nil {
			id.Release()
		}
		return nil, fmt.Errorf("%w: the identity has %d bytes: must be at least %d random bytes", quorumlock.ErrOptions, len(secret), minIdentityLen)
	}
	trim := trimFileSecret
	if o.IdentityFile == "" {
		trim = trimLineEnding
	}
	sum := sha256.Sum256(trim(secret))
	id.Secret = sum[:]
	return id, nil
}

// checkIdentityPaths rejects an identity file that another user has put in a directory such as /tmp. That user would know the
// secret, and could take over the client's holds.
func checkIdentityPaths(file string) error {
	return cmp.Or(private.CheckPath(file), private.CheckPath(file+".lock"), private.CheckPath(file+".cluster"))
}

// trimFileSecret removes what an editor or a shell may add to a file: trailing line endings and, if the secret is text,
// white space and a byte-order mark. It keeps at least minIdentityLen bytes, since random bytes may look like a line
// ending.
func trimFileSecret(secret []byte) []byte {
	trimmed := bytes.TrimRight(secret, "\r\n")
	text := bytes.Trim(typed.Text(trimmed), " \t\r\n")
	if len(text) >= minIdentityLen && !bytes.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		return text
	}
	return secret[:max(len(trimmed), min(len(secret), minIdentityLen))]
}

// trimLineEnding is the counterpart of trimFileSecret for Options.Identity, and removes at most one line ending. A
// program may derive identities by appending a binary number to a common prefix, and that number may look like line
// endings. Trimming more could make two such identities equal.
func trimLineEnding(secret []byte) []byte {
	if line, ok := bytes.CutSuffix(secret, []byte("\n")); ok {
		if line = bytes.TrimSuffix(line, []byte("\r")); len(line) >= minIdentityLen {
			return line
		}
	}
	return secret
}

// readOrCreateIdentity reads an identity file. If the file does not exist, it is created with a random identity.
func readOrCreateIdentity(path string) ([]byte, error) {
	secret, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		secret = []byte(rand.Text())
		err = writeFileAtomic(path, secret)
	}
	return secret, err
}

// writeFileAtomic writes a file so that a crash leaves either all of the new content or none of it. Only the file's
// owner may read it.
func writeFileAtomic(path string, content []byte) error {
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
	return syncDir(filepath.Dir(path)) // otherwise a power loss could drop the file, and the holds could not be resumed
}

// syncDir makes the entries of dir durable. It does nothing on Windows, which cannot sync a directory opened by
// os.Open. Tests replace it.
var syncDir = func(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
