package ports

import (
	"net"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// Nobody else gets a member's port, however long the process runs.
func TestMembersKeepTheirPorts(t *testing.T) {
	members, err := Members(3)
	require.NoError(t, err)
	require.Len(t, members, 3)
	for range 100 {
		runtime.GC()
		for _, address := range members {
			c, err := net.ListenPacket("udp", address)
			if err == nil {
				_ = c.Close()
			}
			require.Error(t, err, "%s is free for others", address)
		}
	}
}
