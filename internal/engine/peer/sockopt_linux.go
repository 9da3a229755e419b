package peer

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// setUnackedTimeout bounds how long sent bytes may stay unacknowledged. Without it, TCP's retransmission backoff stalls
// a connection long after a network partition has healed.
func setUnackedTimeout(conn net.Conn, timeout time.Duration) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
		})
	}
}
