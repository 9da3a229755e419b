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

// Cut makes the reads and writes of a request's handler fail. If middleware hides the means for that, the last resort is to
// break the connection. That can hit other requests, as with HTTP/2.
func Cut(w http.ResponseWriter, r *http.Request, isLastResort bool) error {
	stream := http.NewResponseController(w)
	err := stream.SetReadDeadline(time.Now())
	if err == nil {
		return stream.SetWriteDeadline(time.Now())
	}
	if conn, ok := r.Context().Value(connKey{}).(net.Conn); ok && isLastResort {
		return conn.SetDeadline(time.Now())
	}
	return err
}
