package node_test

import (
	"context"
	"io"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A replica that waits for its peers has no Raft host, and each method must cope with that.
func TestEveryCallBeforeTheEngineStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _, _ := alone(t)
		o.Peers = append(o.Peers, "127.0.0.1:2", "127.0.0.1:3")
		n, err := quorumlock.Open(*o)
		require.NoError(t, err)
		defer n.Close()
		for _, receiver := range []any{n, n.Admin()} {
			for method, f := range reflect.ValueOf(receiver).Methods() {
				for _, name := range []string{"a:1", quorumlock.FastPrefix + "a"} {
					if method.Name != "Close" && method.Name != "Shutdown" {
						callWith(t.Context(), f, name)
						callWith(quorumlock.AllowStale(t.Context()), f, name)
					}
				}
			}
		}
		require.Nil(t, probe.Host(n))
		require.Equal(t, quorumlock.HealthStarting, n.Status().Health.Level)
		require.ErrorIs(t, n.Admin().CheckQuorum(testenv.Within(t, 2*time.Second))[0], quorumlock.ErrNoQuorum)
		require.NoError(t, n.Shutdown(t.Context()))
	})
}

// callWith calls f with valid arguments, and starts an iterator that it returns.
func callWith(ctx context.Context, f reflect.Value, name string) {
	ctx, cancel := context.WithTimeout(ctx, 1100*time.Millisecond)
	defer cancel()
	known := []any{ctx, name, []string{name}, uint64(2), 2, int64(2), fencing.Token(2), time.Now(), io.Discard, sessions.ID{Replica: 2, Epoch: 1},
		quorumlock.Audit{By: "a", Reason: "b"}, quorumlock.Replacement{Dead: 2, ID: 4, Address: name},
		func(error) {}, func(context.Context, fencing.Token) error { return nil }}
	var args []reflect.Value
	for in := range f.Type().Ins() {
		if i := slices.IndexFunc(known, func(v any) bool { return reflect.TypeOf(v).AssignableTo(in) }); i >= 0 {
			args = append(args, reflect.ValueOf(known[i]))
		}
	}
	if result := f.Call(args)[0]; result.Kind() == reflect.Func {
		for range result.Seq2() {
			break
		}
	}
}
