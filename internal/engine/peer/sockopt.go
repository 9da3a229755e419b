package peer

import (
	"net"
	"time"
)

var tcpKeepAlive = net.KeepAliveConfig{
	Enable:   true,
	Idle:     10 * time.Second,
	Interval: 3 * time.Second,
	Count:    3,
}

// setSocketOptions sets the socket options of a new connection. It ignores errors: the connection works without them.
func setSocketOptions(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetNoDelay(true)
		_ = tcp.SetKeepAliveConfig(tcpKeepAlive)
	}
}
