package replica

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A follower, which hears the leader alone, knows from it when the others were heard. What another one says does not count.
func TestFollowersKnowWhomTheLeaderHears(t *testing.T) {
	synctest.Test(t, testFollowersKnowWhomTheLeaderHears)
}

func testFollowersKnowWhomTheLeaderHears(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	c.propose(1, "begun")
	leader := c.leader()
	follower, other := leader%3+1, (leader+1)%3+1
	r := c.running[follower].host.(*Replica)
	require.NoError(t, r.handleLivenessReport(other, []byte(fmt.Sprintf(`{"%d":{"ago":%d}}`, other, time.Hour))))
	require.ErrorIs(t, r.handleLivenessReport(leader, []byte("{")), errInvalidMessage)
	testenv.Eventually(t, "the other one is heard again and again", func() bool {
		told := r.receivedLiveness.Load()
		return told != nil && time.Since(told.receivedAt) < r.electionTimeout/2 && r.Observe().Contacts[other].Ago < r.electionTimeout
	})
	c.close(other)
	testenv.Eventually(t, "it is missed, and the reason is known", func() bool {
		contact := r.Observe().Contacts[other]
		return contact.Ago > 2*r.electionTimeout && contact.Err != nil && strings.HasSuffix(contact.Err.Error(), "nobody listens at "+c.options[other].Address)
	})
	require.Zero(t, r.Observe().Contacts[follower])

	told := *r.receivedLiveness.Load()
	told.leader.term--
	told.receivedAt = time.Now()
	told.voters = map[uint64]voterContact{other: {Ago: time.Hour}}
	require.Greater(t, told.onlySilentVoters(r.electionTimeout).contact(other).Ago, r.electionTimeout, "a new leader that has not said anything yet makes nobody well")
	told.voters[other] = voterContact{}
	require.Negative(t, told.onlySilentVoters(r.electionTimeout).contact(other).Ago, "who was well may still be")
}

func TestReasons(t *testing.T) {
	rejection := &peer.Rejection{By: 2, Text: "this is cluster a"}
	for want, err := range map[string]error{
		"connection refused":                   &net.OpError{Op: "dial", Err: fmt.Errorf("connect: %w", syscall.ECONNREFUSED)},
		"no such host":                         &net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", Name: "app-9"}},
		"no answer":                            fmt.Errorf("x: %w", &net.OpError{Op: "dial", Err: &timeoutError{}}),
		"replica 2 refuses: this is cluster a": fmt.Errorf("x: %w", rejection),
		"else":                                 errors.New("else"),
	} {
		require.EqualError(t, unreachableReason(err), want)
	}
	require.NoError(t, unreachableReason(nil))
}

type timeoutError struct{}

func (*timeoutError) Error() string   { return "i/o timeout" }
func (*timeoutError) Timeout() bool   { return true }
func (*timeoutError) Temporary() bool { return true }
