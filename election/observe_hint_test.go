package election_test

import (
	"bytes"
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A hintlessStream renames the hint, so that it is an unknown key, as it is to a replica of 21f55865 or afb84e41.
type hintlessStream struct{ link.Stream }

func (s hintlessStream) Send(frame []byte) error {
	return s.Stream.Send(bytes.ReplaceAll(frame, []byte(`"OneLock"`), []byte(`"_______"`)))
}

func TestObserveAtAReplicaThatIgnoresTheHint(t *testing.T) {
	for _, name := range []string{"honored", "ignored"} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
				c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, func(ctx context.Context) (link.Stream, error) {
					stream, err := l.Dial(ctx)
					if name == "honored" {
						return stream, err
					}
					return hintlessStream{stream}, err
				})
				require.NoError(t, err)
				defer c.Close()
				_, err = election.Campaign(simtest.Soon(t), l.Node(1), "lead", election.Value("own"))
				require.NoError(t, err)
				early := observing(t, c)
				_, err = election.Campaign(simtest.Soon(t), l.Node(2), "lead2", election.Value("other"))
				require.NoError(t, err)
				require.Equal(t, "own", early().Value)
				require.Equal(t, "own", observing(t, c)().Value)
			})
		})
	}
}
