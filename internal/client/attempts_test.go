package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// startUnanswered starts an attempt, and returns a function that lets a replica welcome it.
func startUnanswered(t *testing.T, s *attemptSet, replica uint64) (a *attempt, welcome func()) {
	client, server := link.Pipe()
	dial := func(context.Context) (link.Stream, error) { return client, nil }
	a = s.start(t.Context(), time.Minute, dial, func() protocol.Hello { return protocol.Hello{} })
	synctest.Wait()
	return a, func() {
		w := protocol.Welcome{Replica: replica, Groups: 1, Revision: protocol.Revision}
		require.NoError(t, server.Send(protocol.JSONFrame(protocol.FrameWelcome, w)))
		synctest.Wait()
	}
}

// All attempts that have waited for a new cluster get their welcomes at about the same time.
func TestOnlyTheLinkedReplicasWelcomeIsKept(t *testing.T) {
	const linked, other = 1, 2
	for stepsBefore, when := range []string{"before the win", "before the link is used", "afterwards"} {
		t.Run(when, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &attemptSet{welcomed: make(chan struct{}, 1)}
				winner, welcomeWinner := startUnanswered(t, s, linked)
				_, welcomeOther := startUnanswered(t, s, other)
				replacement, welcomeReplacement := startUnanswered(t, s, linked)
				welcomeWinner()
				steps := []func(){func() { require.True(t, s.keepWinner(winner)) }, func() { s.setLinked(linked) }}
				for _, step := range steps[:stepsBefore] {
					step()
				}
				welcomeOther()
				welcomeReplacement()
				for _, step := range steps[stepsBefore:] {
					step()
				}
				s.setLinked(0)
				require.Equal(t, []*attempt{replacement}, s.open)
			})
		})
	}
}

func TestWelcomeIsDroppedIfTheLinkRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &attemptSet{welcomed: make(chan struct{}, 1)}
		s.setLinked(1)
		searching, welcome := startUnanswered(t, s, 2)
		welcome()
		require.Same(t, searching, s.firstWelcomed())
		s.keepSpares()
		require.Nil(t, s.firstWelcomed())
	})
}
