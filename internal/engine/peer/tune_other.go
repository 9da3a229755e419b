//go:build !linux

package peer

import (
	"net"
	"time"
)

// setUnackedTimeout needs Linux.
func setUnackedTimeout(net.Conn, time.Duration) {}
