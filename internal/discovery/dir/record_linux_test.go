package dir

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

func TestRecordNeedsNoFreeDescriptor(t *testing.T) {
	dir, own := t.TempDir(), record.Owner{Boot: "boot", Address: reporttest.Addr(1)}
	var file RecordFile
	defer file.Close()
	require.NoError(t, file.Write(dir, record.Record{Owner: own, Age: 1}))

	var limit syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
	_, readErr := os.ReadDir(dir)
	writeErr := errors.Join(file.Write(dir, record.Record{Owner: own, Age: 2}), file.Write(dir, record.Record{Owner: own, Age: 3}))
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit))

	require.ErrorIs(t, readErr, syscall.EMFILE)
	require.NoError(t, writeErr)
	r, refusal := ReadRecord(dir, own)
	require.NotNil(t, r, refusal)
	require.EqualValues(t, 3, r.Age)
}
