package datadir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Dragonboat's snapshot file consists of a fixed-size header, blocks that each end with their CRC-32, and a tail with
// the total length of the blocks.
const (
	snapshotHeaderSize = 1024
	snapshotBlockSize  = 2 << 20
	snapshotTailSize   = 16
	snapshotVersion    = 2

	// snapshotPendingFlag is a file that stays in a snapshot's directory until the log has recorded the snapshot.
	snapshotPendingFlag = "dragonboat.snapshot.message"
)

var snapshotDirPattern = regexp.MustCompile(`^snapshot-[0-9A-F]{16}$`)

var errSnapshotDamaged = errors.New("the file is damaged")

// SnapshotFile returns the file in a snapshot's directory that holds the state.
func SnapshotFile(dir string) string { return filepath.Join(dir, filepath.Base(dir)+".gbsnap") }

// anySnapshot returns the directory of any one snapshot below dragonboat's root directory, or "" if there is none.
func anySnapshot(dragonboatDir string) (found string, err error) {
	err = filepath.WalkDir(dragonboatDir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || !d.IsDir() || !snapshotDirPattern.MatchString(d.Name()) {
			return err
		}
		found = path
		return fs.SkipAll
	})
	return found, err
}

// checkSnapshot verifies a whole snapshot file, and returns its size and the checksum of its content.
func checkSnapshot(name string) (size uint64, sum []byte, err error) {
	f, err := os.Open(name)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return 0, nil, err
	}
	blocksSize := info.Size() - snapshotHeaderSize - snapshotTailSize
	if blocksSize < 0 {
		return 0, nil, fmt.Errorf("%w: it has only %d bytes", errSnapshotDamaged, info.Size())
	}
	header, err := readSnapshotHeader(f)
	if err != nil {
		return 0, nil, err
	}
	if header.Version != snapshotVersion || header.ChecksumType != raftpb.CRC32IEEE {
		return uint64(info.Size()), header.PayloadChecksum, nil // unknown layout: leave it to dragonboat
	}
	if sum, err = sumBlocks(io.LimitReader(f, blocksSize)); err != nil {
		return 0, nil, err
	}
	tail := make([]byte, snapshotTailSize)
	if _, err := io.ReadFull(f, tail); err != nil {
		return 0, nil, err
	}
	if binary.LittleEndian.Uint64(tail) != uint64(blocksSize) || !bytes.Equal(sum, header.PayloadChecksum) {
		return 0, nil, fmt.Errorf("%w: its length or its content checksum is wrong", errSnapshotDamaged)
	}
	return uint64(info.Size()), sum, nil
}

func readSnapshotHeader(r io.Reader) (raftpb.SnapshotHeader, error) {
	var header raftpb.SnapshotHeader
	raw := make([]byte, snapshotHeaderSize)
	if _, err := io.ReadFull(r, raw); err != nil {
		return header, err
	}
	size := binary.LittleEndian.Uint64(raw)
	if size > snapshotHeaderSize-8 {
		return header, fmt.Errorf("%w: its header is too long", errSnapshotDamaged)
	}
	if err := unmarshal(&header, raw[8:8+size]); err != nil {
		return header, fmt.Errorf("%w: its header: %w", errSnapshotDamaged, err)
	}
	plain := header
	plain.HeaderChecksum = nil
	if b, err := plain.Marshal(); err != nil || !bytes.Equal(crc(b), header.HeaderChecksum) {
		return header, fmt.Errorf("%w: the checksum of its header is wrong", errSnapshotDamaged)
	}
	return header, nil
}

// unmarshal decodes raw into v. Dragonboat's decoders panic on some damaged input.
func unmarshal(v raftpb.Unmarshaler, raw []byte) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("quorumlock: decode: %v", p)
		}
	}()
	return v.Unmarshal(raw)
}

// sumBlocks verifies the checksum of each block, and returns the checksum of these checksums.
func sumBlocks(r io.Reader) ([]byte, error) {
	block := make([]byte, snapshotBlockSize+4)
	var sums []byte
	for i := 0; ; i++ {
		n, err := io.ReadFull(r, block)
		if errors.Is(err, io.EOF) {
			return crc(sums), nil
		}
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, err
		}
		if n <= 4 || !bytes.Equal(crc(block[:n-4]), block[n-4:n]) {
			return nil, fmt.Errorf("%w: the checksum of block %d is wrong", errSnapshotDamaged, i)
		}
		sums = append(sums, block[n-4:n]...)
	}
}

func crc(b []byte) []byte { return binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(b)) }

// loadSnapshot restores m from a snapshot file whose checksums have already been verified.
func loadSnapshot(index uint64, name string, m raft.StateMachine) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	header, err := readSnapshotHeader(f)
	if err != nil {
		return err
	}
	if header.Version != snapshotVersion || header.CompressionType != raftpb.NoCompression {
		return fmt.Errorf("%w: unknown layout %d", errSnapshotDamaged, header.Version)
	}
	r := &snapshotBlockReader{src: f, buf: make([]byte, snapshotBlockSize+4)}
	var sessions [16]byte // dragonboat's client sessions, which are unused: capacity and count
	if _, err := io.ReadFull(r, sessions[:]); err != nil {
		return err
	}
	if n := binary.LittleEndian.Uint64(sessions[8:]); n != 0 {
		return fmt.Errorf("%w: it contains %d dragonboat client sessions, but should contain none", errSnapshotDamaged, n)
	}
	return m.Restore(index, r, nil /* stop */)
}

// A snapshotBlockReader reads the data in a snapshot file's blocks. It skips their checksums without verifying them.
type snapshotBlockReader struct {
	src  io.Reader
	rest []byte
	buf  []byte
}

func (b *snapshotBlockReader) Read(p []byte) (int, error) {
	for len(b.rest) == 0 {
		n, err := io.ReadFull(b.src, b.buf)
		if err != nil && (n <= 4 || !errors.Is(err, io.ErrUnexpectedEOF)) {
			return 0, err
		}
		b.rest = b.buf[:n-4]
	}
	n := copy(p, b.rest)
	b.rest = b.rest[n:]
	return n, nil
}

// RemovePendingSnapshot removes the snapshot's data file from dir if dir still has the flag file that marks it as
// pending (possibly not recorded in the log). If the flag were removed first, a crash could leave an unflagged snapshot
// that the log does not record, and the next start would conclude that the log is damaged.
func RemovePendingSnapshot(files vfs.FS, dir string) error {
	if !snapshotDirPattern.MatchString(filepath.Base(dir)) {
		return nil
	}
	if _, err := files.Stat(filepath.Join(dir, snapshotPendingFlag)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := files.RemoveAll(SnapshotFile(dir)); err != nil || runtime.GOOS == "windows" {
		return err // on Windows dragonboat does not sync directories either
	}
	f, err := files.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
