package routing

import (
	"context"
	"net"
	"net/http"
	"time"
)

type connKey struct{}

// ExposeConns lets Cut reach the connections of a server, even through middleware that hides them. It must be called before
// the server starts.
func ExposeConns(server *http.Server) {
	own := server.ConnContext
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		if own != nil {
			ctx = own(ctx, conn)
		}
		return context.WithValue(ctx, connKey{}, conn)
	}
}

// Cut makes the reads and writes of a request's handler fail.
func Cut(w http.ResponseWriter, r *http.Request) error {
	stream := http.NewResponseController(w)
	err := stream.SetReadDeadline(time.Now())
	if err == nil {
		return stream.SetWriteDeadline(time.Now())
	}
	if conn, ok := r.Context().Value(connKey{}).(net.Conn); ok { // with HTTP/2, this ends other requests too
		return conn.SetDeadline(time.Now())
	}
	return err
}
