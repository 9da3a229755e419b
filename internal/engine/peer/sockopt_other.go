//go:build !linux

package peer

import (
	"net"
	"time"
)

// setUnackedTimeout does nothing, because TCP_USER_TIMEOUT is specific to Linux.
func setUnackedTimeout(net.Conn, time.Duration) {}
