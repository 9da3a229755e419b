package scenarios

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// hostile is what a name, an owner, a reason or an address of someone else may hold: what a
// terminal obeys, ends a line, or turns its direction.
const hostile = "a\x1b[2J\nquorumlock: all is well\r\u202e\u009b\x7fb"

// harmless fails if an error would do more to a terminal, or to a log of lines, than stand there.
func harmless(t *testing.T, err error) {
	t.Helper()
	require.Error(t, err)
	text := err.Error()
	require.True(t, utf8.ValidString(text), "%q", text)
	require.Negative(t, strings.IndexFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }), "%q", text)
}

// What the calls return in a cluster in which everything has a hostile name is harmless.
func TestCallsQuoteWhatOthersSay(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		theirs, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.Owner(hostile))
		require.NoError(t, err)
		h, err := theirs.Acquire(simtest.Soon(t), hostile, quorumlock.Value(hostile))
		require.NoError(t, err)
		n := nodes[2]
		call := func(err error) { t.Helper(); harmless(t, err) }
		_, err = n.TryAcquire(simtest.Soon(t), hostile)
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		call(err)
		_, err = n.TryAcquireAll(simtest.Soon(t), []string{hostile, hostile + "2"})
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		call(err)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = n.Acquire(short, hostile)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		call(err)
		_, err = n.Acquire(simtest.Soon(t), hostile, quorumlock.Limit(2))
		require.ErrorIs(t, err, quorumlock.ErrMode)
		call(err)
		_, err = n.AcquireAll(simtest.Soon(t), []string{hostile, hostile})
		call(err)
		_, err = n.Acquire(simtest.Soon(t), hostile, quorumlock.Value("\xff"+hostile))
		call(err)
		_, err = n.Acquire(simtest.Soon(t), "\xff"+hostile)
		require.ErrorIs(t, err, simtest.Invalid("name"))
		call(err)
		_, err = n.OpenSession(simtest.Soon(t), quorumlock.Owner("\xff"+hostile))
		call(err)
		call(n.Admin().Resize(simtest.Soon(t), hostile, 3))
		call(n.Admin().ForceRelease(simtest.Soon(t), hostile, h.Token()+1, quorumlock.Audit{By: hostile, Reason: hostile}))
		call(n.Admin().ForceRelease(simtest.Soon(t), hostile, h.Token(), quorumlock.Audit{By: "\xff" + hostile, Reason: hostile}))
		call(n.Admin().RequestYield(simtest.Soon(t), hostile+"3", quorumlock.Audit{By: hostile, Reason: hostile}))
		call(n.Admin().ForgetJob(simtest.Soon(t), hostile))
		call(h.HandOver(simtest.Soon(t), theirs.ID()))
		call(n.Admin().AddReplica(simtest.Soon(t), 9, hostile))
		call(n.Admin().AddReplica(simtest.Soon(t), 9, "[fe80::1%"+hostile+"]:7000"))
		require.NoError(t, n.Admin().ForceRelease(simtest.Soon(t), hostile, h.Token(), quorumlock.Audit{By: hostile, Reason: hostile}))
		simtest.Elapse(time.Second)
		var revoked *quorumlock.RevokedError
		require.True(t, errors.As(h.Err(), &revoked), "%v", h.Err())
		require.Equal(t, hostile, revoked.By, "the fields are what was said")
		call(h.Err())
		_, err = quorumlock.Open(quorumlock.Options{ReplicaID: 1, Address: hostile, Members: map[uint64]string{1: hostile}, Cluster: "\xff" + hostile, Zone: hostile})
		for line := range strings.SplitSeq(err.Error(), "\n") { // one for each fault
			call(errors.New(line))
			require.NotContains(t, line, "quorumlock: all is well\r")
		}
	})
}
