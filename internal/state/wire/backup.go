package wire

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
)

// A backup file consists of a magic string, a version byte, a header block, one block and one snapshot per Raft group,
// and the SHA-256 of all preceding bytes. The checksum detects truncation and corruption, and also identifies the
// backup.
const (
	backupMagic       = "quorumlock backup\n"
	backupVersion     = 1
	maxGroups         = 1 << 16
	maxClusterNameLen = 1 << 10
)

// A BackupHead is the header of a backup.
type BackupHead struct {
	Cluster string // name of the cluster
	At      int64  // Unix milliseconds on the writer's wall clock
	Groups  int    // number of Raft groups
}

// A BackupGroup is the log position of one Raft group in a backup.
type BackupGroup struct {
	Index uint64 // index of the last entry
	Term  uint64 // a running replica's current term; for a backup of a stopped replica, the term of that entry
}

// A BackupWriter writes a backup. For each Raft group, call Group and then write a complete snapshot. The first error
// of the underlying writer is sticky: all later calls of Write and Close return it.
type BackupWriter struct {
	w   io.Writer
	sum hash.Hash
	err error
}

// NewBackupWriter writes the header to w and returns a writer for the rest of the backup.
func NewBackupWriter(w io.Writer, h BackupHead) *BackupWriter {
	b := &BackupWriter{w: w, sum: sha256.New()}
	_, _ = b.Write(append([]byte(backupMagic), backupVersion))
	b.block(h.Cluster, h.At, uint64(h.Groups))
	return b
}

// block writes a block that holds one record.
func (b *BackupWriter) block(fields ...any) {
	e := newEncoder(nil)
	e.record(fields...)
	blocks := blockWriter{w: b}
	_, _ = blocks.Write(e.buf.Bytes()) // errors are sticky, and Close reports them
}

// Group starts the section of the next Raft group.
func (b *BackupWriter) Group(g BackupGroup) { b.block(g.Index, g.Term) }

// Write writes p to the backup and updates the checksum. Callers use it for the current group's snapshot.
func (b *BackupWriter) Write(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	b.sum.Write(p)
	n, err := b.w.Write(p)
	b.err = err
	return n, err
}

// Close writes the checksum. It does not close the underlying writer.
func (b *BackupWriter) Close() error {
	if b.err != nil {
		return b.err
	}
	_, err := b.w.Write(b.sum.Sum(nil))
	return err
}

// A BackupReader reads a backup. It returns the same errors as a SnapshotReader.
type BackupReader struct {
	src io.Reader
	sum hash.Hash
}

// ReadBackup reads the header of a backup. The caller must not trust the contents until Close has verified the
// checksum.
func ReadBackup(src io.Reader) (*BackupReader, BackupHead, error) {
	b := &BackupReader{src: src, sum: sha256.New()}
	start := make([]byte, len(backupMagic)+1)
	if err := readFull(b, start); err != nil {
		return nil, BackupHead{}, err
	}
	version := start[len(backupMagic)]
	switch {
	case !bytes.HasPrefix(start, []byte(backupMagic)):
		return nil, BackupHead{}, malformed("not a backup file")
	case version > backupVersion:
		return nil, BackupHead{}, &VersionError{version}
	case version == 0:
		return nil, BackupHead{}, malformed("backup version 0")
	}
	var h BackupHead
	err := b.block(func(d decoder) {
		d.array(3, "backup head")
		h.Cluster = d.text(maxClusterNameLen, "cluster")
		h.At = d.int()
		groups := d.uint()
		if groups == 0 || groups > maxGroups {
			d.fail("%d groups", groups)
		}
		h.Groups = int(groups)
	})
	return b, h, err
}

// Read reads from the backup and updates the checksum.
func (b *BackupReader) Read(p []byte) (int, error) {
	n, err := b.src.Read(p)
	b.sum.Write(p[:n])
	return n, err
}

func (b *BackupReader) block(f func(decoder)) error {
	blocks := blockReader{r: b}
	p, err := blocks.next()
	if errors.Is(err, io.EOF) {
		return malformed("empty block")
	}
	if err != nil {
		return err
	}
	r := &reader{buf: p}
	f(newDecoder(r))
	if r.err == nil && r.remaining() > 0 {
		r.fail("%d bytes after the block's content", r.remaining())
	}
	return r.err
}

// Group reads the start of the next group's section. The caller must then read that group's entire snapshot from b.
func (b *BackupReader) Group() (g BackupGroup, err error) {
	err = b.block(func(d decoder) {
		d.array(2, "backup group")
		g = BackupGroup{Index: d.uint(), Term: d.uint()}
	})
	return g, err
}

// Close verifies that the backup ends here and that its checksum matches. It returns the checksum in hex, which
// identifies the backup.
func (b *BackupReader) Close() (string, error) {
	want := b.sum.Sum(nil)
	got := make([]byte, len(want)+1)
	switch n, err := io.ReadFull(b.src, got); {
	case err == nil:
		return "", malformed("backup goes on after its end")
	case !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		return "", err
	case n < len(want):
		return "", malformed("truncated backup")
	case !bytes.Equal(got[:n], want):
		return "", malformed("backup with a wrong checksum")
	}
	return hex.EncodeToString(want), nil
}
