// Command devserver serves clients from one replica in a temporary directory, for trying the Python and Node clients.
// Each start is a new cluster, which knows nothing of the locks that clients still hold from the last.
//
//	go run ./examples/devserver
//	go run ./examples/devserver -listen 127.0.0.1:7200
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
)

func main() {
	address := flag.String("listen", "127.0.0.1:7100", "the `address` of the lock service")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := serve(ctx, *address, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// serve prints its URL once the replica is ready, and runs until ctx ends.
func serve(ctx context.Context, address string, out io.Writer) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer listener.Close()
	node, err := quorumlock.Open(quorumlock.Dev())
	if err != nil {
		return err
	}
	defer node.Close()
	if err := node.Ready(ctx); err != nil {
		return err
	}
	server := &http.Server{Handler: remote.NewHandler(node, remote.HandlerOptions{}), Protocols: remote.Protocols()}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	fmt.Fprintf(out, "serving http://%s\n", listener.Addr())
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
