package wire

import (
	"bytes"
	"io"
	"math"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/sessions"
)

// readBackupHeaders reads a backup's header and that of its first group, from blocks with correct checksums.
func readBackupHeaders(head, group string) error {
	file := bytes.NewBufferString(backupMagic + "\x01")
	blocks := blockWriter{w: file}
	_ = blocks.block([]byte(head)) // writes to a buffer cannot fail
	_ = blocks.block([]byte(group))
	b, _, err := ReadBackup(file)
	if err != nil {
		return err
	}
	_, err = b.Group()
	return err
}

func TestBoundsOfBackupHeaders(t *testing.T) {
	head := func(cluster string, groups int64) string {
		e := newEncoder(nil)
		e.record(cluster, int64(1), groups)
		return e.buf.String()
	}
	const group = "\x92\x01\x01"
	longest := strings.Repeat("c", maxClusterNameLen)
	require.NoError(t, readBackupHeaders(head(longest, maxGroups), group))

	for name, c := range map[string]struct{ head, group, want string }{
		"name too long":      {head(longest+"c", 1), group, "cluster: length 1025"},
		"name of 4 GB":       {"\x93\xdb\xff\xff\xff\xff", group, "cluster: length"},
		"name is nil":        {"\x93\xc0\x01\x01", group, "cluster: code c0"},
		"name is not UTF-8":  {head("\xff", 1), group, "not UTF-8"},
		"no groups":          {head("c", 0), group, "0 groups"},
		"too many groups":    {head("c", maxGroups+1), group, "65537 groups"},
		"negative groups":    {head("c", -1), group, "18446744073709551615 groups"},
		"billions of fields": {"\xdd\xff\xff\xff\xff", group, "backup head: length"},
		"head goes on":       {head("c", 1) + "\x00", group, "1 bytes after"},
		"group is nil":       {head("c", 1), "\xc0", "backup group: code c0"},
		"group is a map":     {head("c", 1), "\x80", "backup group: code"},
		"group is empty":     {head("c", 1), "\x90", "backup group with 0 fields"},
		"term is a string":   {head("c", 1), "\x92\x01\xa0", "number: code"},
		"term is missing":    {head("c", 1), "\x92\xcc\x80", "number: EOF"},
		"term is cut":        {head("c", 1), "\x92\x01\xcd\x01", "number: EOF"},
	} {
		t.Run(name, func(t *testing.T) {
			err := readBackupHeaders(c.head, c.group)
			require.ErrorIs(t, err, ErrMalformed)
			require.ErrorContains(t, err, c.want)
			require.NotErrorIs(t, err, io.EOF)
			require.Less(t, bytesMade(func() { _ = readBackupHeaders(c.head, c.group) }), uint64(16<<10))
		})
	}
}

func TestDeclaredLengthOfAListAllocatesNothing(t *testing.T) {
	input := encode(nil, func(w writer) { w.array(MaxDiskBindings) })
	read := func() {
		r := newStreamReader(bytes.NewReader(input))
		newDecoder(&r).diskBindings()
		require.ErrorContains(t, r.err, "disk binding: EOF")
	}
	require.Less(t, bytesMade(read), uint64(16<<10))
}

// The queues of a snapshot follow its head in the same stream, so the library must not read ahead.
func TestDecoderAndReaderTakeTurns(t *testing.T) {
	const large = uint64(math.MaxUint64)
	e := newEncoder(nil)
	e.uint(large)
	e.shared(func(w writer) { w.string("between") })
	e.string("last")
	input := e.buf.Bytes()

	for _, src := range []io.Reader{bytes.NewReader(input), iotest.OneByteReader(bytes.NewReader(input))} {
		r := newStreamReader(src)
		d := newDecoder(&r)
		require.Equal(t, large, d.uint())
		require.Equal(t, "between", r.name())
		require.Equal(t, "last", d.text(MaxName, "name"))
		require.NoError(t, r.err)
	}
}

func headWithSessions(n uint64) SnapshotHead {
	registry := new(sessions.Registry)
	registry.Restore(sessions.Process{Replica: 1, Epoch: 1})
	for seq := range n {
		registry.Open(sessions.Session{ID: sessions.ID{Replica: 1, Epoch: 1, Seq: seq + 1}, TTL: time.Minute, Owner: "owner", OpenedAt: 1 << 40})
	}
	return SnapshotHead{Registry: registry}
}

// The state machine is locked while its head is encoded.
func TestHeadNeedsNoAllocationPerSession(t *testing.T) {
	const n = 1000
	head := headWithSessions(n)
	require.Less(t, testing.AllocsPerRun(1, func() { AppendHead(nil, head) }), float64(n/10))
}
