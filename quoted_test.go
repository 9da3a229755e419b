package quorumlock

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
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
	inSim(t, func(t *testing.T, _ *sim, nodes map[uint64]*Node) {
		theirs, err := nodes[1].OpenSession(soon(t), Owner(hostile))
		require.NoError(t, err)
		h, err := theirs.Acquire(soon(t), hostile, Value(hostile))
		require.NoError(t, err)
		n := nodes[2]
		call := func(err error) { t.Helper(); harmless(t, err) }
		_, err = n.TryAcquire(soon(t), hostile)
		require.ErrorIs(t, err, ErrHeld)
		call(err)
		_, err = n.TryAcquireAll(soon(t), []string{hostile, hostile + "2"})
		require.ErrorIs(t, err, ErrHeld)
		call(err)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = n.Acquire(short, hostile)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		call(err)
		_, err = n.Acquire(soon(t), hostile, Limit(2))
		require.ErrorIs(t, err, ErrMode)
		call(err)
		_, err = n.AcquireAll(soon(t), []string{hostile, hostile})
		call(err)
		_, err = n.Acquire(soon(t), hostile, Value("\xff"+hostile))
		call(err)
		_, err = n.Acquire(soon(t), "\xff"+hostile)
		require.ErrorIs(t, err, invalid("name"))
		call(err)
		_, err = n.OpenSession(soon(t), Owner("\xff"+hostile))
		call(err)
		call(n.Admin().Resize(soon(t), hostile, 3))
		call(n.Admin().ForceRelease(soon(t), hostile, h.Token()+1, Audit{By: hostile, Reason: hostile}))
		call(n.Admin().ForceRelease(soon(t), hostile, h.Token(), Audit{By: "\xff" + hostile, Reason: hostile}))
		call(n.Admin().RequestYield(soon(t), hostile+"3", Audit{By: hostile, Reason: hostile}))
		call(n.Admin().ForgetJob(soon(t), hostile))
		call(h.HandOver(soon(t), theirs.ID()))
		call(n.Admin().AddReplica(soon(t), 9, hostile))
		call(n.Admin().AddReplica(soon(t), 9, "[fe80::1%"+hostile+"]:7000"))
		require.NoError(t, n.Admin().ForceRelease(soon(t), hostile, h.Token(), Audit{By: hostile, Reason: hostile}))
		elapse(time.Second)
		var revoked *RevokedError
		require.True(t, errors.As(h.Err(), &revoked), "%v", h.Err())
		require.Equal(t, hostile, revoked.By, "the fields are what was said")
		call(h.Err())
		_, err = Open(Options{ReplicaID: 1, Address: hostile, Members: map[uint64]string{1: hostile}, Cluster: "\xff" + hostile, Zone: hostile})
		for line := range strings.SplitSeq(err.Error(), "\n") { // one for each fault
			call(errors.New(line))
			require.NotContains(t, line, "quorumlock: all is well\r")
		}
	})
}
