package gatewaytest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/remote"
)

// untilInputEnds returns a context that ends when the director closes this process's standard input, or dies.
func untilInputEnds(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	return ctx
}

// door serves the front door until ctx ends.
func door(ctx context.Context, address string, replicas []string) error {
	handler, err := remote.NewProxy(replicas, nil)
	if err != nil {
		return err
	}
	server := &http.Server{Addr: address, Handler: handler, Protocols: remote.Protocols()}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// work adds to the ledger until ctx ends, as a client of the replicas. It prints the number of each entry that it wrote.
func work(ctx context.Context, out io.Writer, name, ledger string, replicas []string) error {
	client, err := remote.Connect(ctx, remote.Options{Replicas: replicas, Owner: name})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = client.Shutdown(ctx) // if it fails, the session expires
	}()
	for number := 1; ; {
		err := client.Do(ctx, "ledger", func(ctx context.Context, token fencing.Token) error {
			if err := add(ctx, ledger, token, name, number); err != nil {
				return err
			}
			fmt.Fprintln(out, number)
			number++ // here, since Do can report a loss after the write
			return nil
		})
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, quorumlock.ErrLost), errors.Is(err, quorumlock.ErrSessionExpired):
			fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		case err != nil:
			return err
		}
	}
}
