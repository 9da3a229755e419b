// Command quickstart is the smallest program with a lock: Open, Do, Shutdown.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	// One replica, to try it out. In production, every process calls Open with
	// Options.Discover: see docs/FIRST-HOUR.md.
	node, err := quorumlock.Open(quorumlock.Dev())
	if err != nil {
		return err
	}
	defer node.Shutdown(ctx)

	// Do waits for the lock, runs the function under it, and releases it.
	return node.Do(ctx, "invoice/4711", func(ctx context.Context, token fencing.Token) error {
		// Nobody else in the cluster is in here for invoice 4711, and ctx ends if
		// the lock is lost. Send the token along with every write, so that the
		// store can refuse one that is older than it has seen: fencing/sqlfence.
		fmt.Println("paying invoice 4711 with fencing token", token)
		return nil
	})
}
