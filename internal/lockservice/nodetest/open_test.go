package lockservice_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// The caller of a delayed OpenSession has no session yet, so it cannot be told that its session has expired.
func TestDelayedOpenSessionCanBeRetried(t *testing.T) {
	const ttl = time.Minute
	for name, delay := range map[string]func(s *simtest.Service, replica uint64, open func()){
		"it expires in the second group, and a snapshot hides that it was opened": func(s *simtest.Service, replica uint64, open func()) {
			second := s.All(2)[1]
			second.Alter(func() { second.Replicas[replica].Paused = true })
			open()
			simtest.Elapse(2 * ttl)
			second.CatchUp(replica)
		},
		"the second group has forgotten a later session": func(s *simtest.Service, replica uint64, open func()) {
			s.Alter(func() { s.Replicas[replica].Paused = true })
			open()
			_, _, err := s.At(s.Leader).OpenNumbered(s.Ctx, "later", ttl/4)
			require.NoError(s.T, err)
			simtest.Elapse(ttl / 2)
			s.Pause(replica, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.RunService(t, 2, func(s *simtest.Service) {
				follower := uint64(1)
				for follower == s.Leader || follower == s.All(2)[1].Leader {
					follower++
				}
				answer := make(chan error, 1)
				open := func() {
					_, _, err := s.At(follower).OpenNumbered(s.Ctx, "delayed", ttl)
					answer <- err
				}
				delay(s, follower, func() {
					go open()
					synctest.Wait()
				})
				err := <-answer
				require.ErrorIs(s.T, err, quorumlock.ErrNoQuorum)
				require.NotErrorIs(s.T, err, quorumlock.ErrSessionExpired)

				open()
				require.NoError(s.T, <-answer)
			})
		})
	}
}
