package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Every exported error is in the table: whether a retry may help is decided when it is added.
func TestRetryable(t *testing.T) {
	table := map[string]struct {
		err  error
		want bool
	}{
		"ErrHeld": {ErrHeld, true}, "ErrQueueFull": {ErrQueueFull, true}, "ErrMode": {ErrMode, false},
		"ErrTooManyJobs": {ErrTooManyJobs, false}, "ErrTickAhead": {ErrTickAhead, true},
		"ErrNotHeld": {ErrNotHeld, false}, "ErrNoWaiter": {ErrNoWaiter, false},
		"ErrLost": {ErrLost, true}, "ErrSessionExpired": {ErrSessionExpired, true}, "ErrSessionClosed": {ErrSessionClosed, true},
		"ErrRevoked": {ErrRevoked, true}, "ErrMaxHold": {ErrMaxHold, true},
		"ErrNoQuorum": {ErrNoQuorum, true}, "ErrBusy": {ErrBusy, true}, "ErrQuota": {ErrQuota, true}, "ErrTransfer": {ErrTransfer, true},
		"ErrReplicaAlive": {ErrReplicaAlive, true}, "ErrMajority": {ErrMajority, true}, "ErrUnfinished": {ErrUnfinished, true},
		"ErrClosed": {ErrClosed, false}, "ErrRemoved": {ErrRemoved, false}, "ErrTakenOver": {ErrTakenOver, false},
		"ErrInvalid": {ErrInvalid, false}, "ErrDenied": {ErrDenied, false}, "ErrPermits": {ErrPermits, false},
		"ErrNotMember": {ErrNotMember, false}, "ErrNotReplica": {ErrNotReplica, false}, "ErrMember": {ErrMember, false},
		"ErrUsedReplica": {ErrUsedReplica, false}, "ErrLastVoter": {ErrLastVoter, false}, "ErrOptions": {ErrOptions, false},
		"ErrDirectory": {ErrDirectory, false},
		"ErrWiped":     {ErrWiped, false}, "ErrMembers": {ErrMembers, false}, "ErrBackup": {ErrBackup, false},
		"ErrGroups": {ErrGroups, false}, "ErrFormat": {ErrFormat, false},
	}
	for name, x := range table {
		require.Equal(t, x.want, Retryable(x.err), name)
		require.Equal(t, x.want, Retryable(fmt.Errorf("acquire: %w", x.err)), name)
	}
	require.Equal(t, exportedErrors(t), slices.Sorted(maps.Keys(table)))

	require.False(t, Retryable(&InvalidError{What: "name"}))
	require.False(t, Retryable(nil))
	require.False(t, Retryable(errors.New("a job's own")))
	require.False(t, Retryable(context.Canceled))
	require.True(t, Retryable(context.DeadlineExceeded))
	require.True(t, Retryable(&LostError{Cause: ErrSessionExpired}))
	require.False(t, Retryable(&LostError{Cause: ErrClosed}))
}

// exportedErrors are the names of this package's error variables.
func exportedErrors(t *testing.T) (names []string) {
	sources, err := filepath.Glob("*.go")
	require.NoError(t, err)
	for _, source := range sources {
		if strings.HasSuffix(source, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), source, nil, 0)
		require.NoError(t, err)
		for _, d := range file.Decls {
			g, ok := d.(*ast.GenDecl)
			if !ok || g.Tok != token.VAR {
				continue
			}
			for _, s := range g.Specs {
				for _, id := range s.(*ast.ValueSpec).Names {
					if strings.HasPrefix(id.Name, "Err") {
						names = append(names, id.Name)
					}
				}
			}
		}
	}
	slices.Sort(names)
	return names
}
