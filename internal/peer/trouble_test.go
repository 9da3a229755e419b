package peer

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A replica that was frozen goes on over the connections that it had, so no greeting says that it is back.
func TestMessageClearsAFailedDial(t *testing.T) {
	for name, bothWays := range map[string]bool{"connected both ways": true, "only the other can connect": false} {
		t.Run(name, func(t *testing.T) {
			a := setup{id: Identity{Replica: 1}}.start(t)
			b := setup{id: Identity{Replica: 2}}.start(t)
			inbound, err := b.dial(t, 1, a)
			require.NoError(t, err)
			require.NoError(t, inbound.Send(kindTest, []byte("before")))
			receive(t, a.got)
			if bothWays {
				_, err = a.dial(t, 2, b)
				require.NoError(t, err)
			}
			_, err = a.Dial(t.Context(), 2, "")
			require.Error(t, err)
			require.Equal(t, err, a.Unreachable()[2], "an open connection alone proves nothing")

			require.NoError(t, inbound.Send(kindTest, []byte("back")))
			receive(t, a.got)
			if bothWays {
				require.Empty(t, a.Unreachable())
			} else {
				require.Equal(t, err, a.Unreachable()[2])
			}
		})
	}
}
