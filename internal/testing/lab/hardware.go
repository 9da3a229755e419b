// Package lab simulates the network, the disk and the clock of a replica, for package locktest and the project's tests.
// Package probe installs them in a node's options.
package lab

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/lni/vfs"
)

// Hardware is the network, disk and clock of one replica. A nil field selects the operating system's implementation.
type Hardware struct {
	Listen func(address string) (net.Listener, error)
	Dial   func(ctx context.Context, address string) (net.Conn, error) // see peer.Network
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	Faults *PeerFaults

	Disk vfs.FS // holds the log
	// Clock measures leases. A synctest bubble needs one, since it does not advance the kernel's clock.
	Clock func() time.Duration

	// OnClose is installed as replica.Platform.OnClose. It may cut the disk's power.
	OnClose func()
}
