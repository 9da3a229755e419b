package remote

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

func TestLocksFitOneMessage(t *testing.T) {
	for _, c := range []struct{ locks, holders, waiters, value int }{
		{1, 1, 5000, 1024}, {2, 5000, 1, 1024}, {1, 5000, 5000, 1024}, {1, 100_000, 0, 16}, {1000, 4, 1, 1024}, {3, 1500, 0, 1024},
	} {
		value := strings.Repeat("v", c.value)
		locks := slices.Repeat([]quorumlock.LockInfo{{
			Name: strings.Repeat("n", quorumlock.MaxNameLen), Mode: quorumlock.ModeCounted, Limit: 1 << 16,
			Holders: slices.Repeat([]quorumlock.Holder{{Token: math.MaxInt64, Value: value}}, c.holders),
			Waiters: slices.Repeat([]quorumlock.Waiter{{Value: value}}, c.waiters),
		}}, c.locks)
		seen := 0
		for _, message := range eventToMessages(&quorumlock.Event{Kind: quorumlock.EventSnapshot, Locks: locks}) {
			require.Equal(t, quorumlockv1.WatchResponse_KIND_SNAPSHOT, message.Kind)
			require.NotEmpty(t, message.Locks)
			require.LessOrEqual(t, proto.Size(message), 4<<20, "%+v", c)
			for _, l := range message.Locks {
				require.Equal(t, c.holders, len(l.Holders)+int(l.OmittedHolders))
				require.Equal(t, c.waiters, len(l.Waiters)+int(l.OmittedWaiters))
				require.NotEmpty(t, l.Holders)
				require.Equal(t, c.waiters > 0, len(l.Waiters) > 0)
				if l.OmittedHolders+l.OmittedWaiters > 0 {
					require.Greater(t, proto.Size(l), 4<<20-4<<10, "only a lock that fills a message is cut")
				}
			}
			seen += len(message.Locks)
		}
		require.Equal(t, c.locks, seen)
	}
}
