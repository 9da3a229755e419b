// Package wire defines the stored format of Raft log entries, snapshots and backups.
//
// Entries and snapshots live as long as the cluster, and replicas of two releases may read them during an upgrade. Each
// therefore starts with a version byte. A record is an array of fields, whose number is fixed within a version. Some
// records have a short form, without their optional fields, and a long form. The short form must be used if it can
// represent the value. A new field or operation raises the version, is appended, and never reuses a number. The format
// has no maps, because their order would differ between replicas.
//
// The encoding is msgpack, written and read field by field. Every length is checked before memory is allocated for it.
// There are two codecs, which write the same bytes:
//
//   - encoder and decoder (cold_codec.go) use vmihailenco/msgpack. They handle the headers of a backup and the head of
//     a snapshot.
//   - writer and reader (msgpack.go) are several times as fast (see bench/README.md). They handle entries, which
//     every replica decodes, and a snapshot's queues, of which there is one per lock. They also handle the fields
//     that a snapshot's head has in common with entries.
package wire

import (
	"errors"
	"fmt"
	"time"
)

// Limits that affect the outcome of commands. They are format constants rather than options, because replicas with
// different limits would diverge.
const (
	// MaxName is the maximum length of a lock name, in bytes.
	MaxName = 512
	// MaxOwner is the maximum length of a session's owner (a display name), in bytes.
	MaxOwner = 256
	// MaxCommands is the maximum number of commands in one entry.
	MaxCommands = 1 << 14
	// MaxWaiters is the maximum number of waiters in one queue.
	MaxWaiters = 1 << 20
	// MaxTTL is the maximum TTL of a session. Longer TTLs are clamped to it.
	MaxTTL = 24 * time.Hour
)

// A cluster's feature level is the highest format version that its processes may write. Above FloorVersion, a log
// entry raises the level once all replicas support the new version.
const (
	// Version is the newest version that this package supports.
	Version = 11
	// FloorVersion is the version of every Boot entry, and so the lowest feature level of a group in which a process is
	// ready. The last release must support it. See docs/design/storage.md, "Feature levels".
	FloorVersion = 11
	// BaseVersion is the feature level of a log before any entry raises it.
	BaseVersion = 2
	// OldestVersion is the first format version. Passing it to AppendEntryWithMinVersion lets the encoder use the
	// lowest version that can represent the entry.
	OldestVersion = 1
)

// A VersionError reports data in a version that this package does not support. It matches ErrVersion.
type VersionError struct{ Version byte }

func (e *VersionError) Error() string {
	return fmt.Sprintf("wire: version %d is newer than the highest supported version %d", e.Version, Version)
}

// Is reports whether err is ErrVersion.
func (e *VersionError) Is(err error) bool { return err == ErrVersion }

var (
	// ErrVersion is matched by a VersionError.
	ErrVersion = errors.New("wire: written by a newer version")
	// ErrMalformed is returned for corrupt or truncated data.
	ErrMalformed = errors.New("wire: malformed")
)

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
}
