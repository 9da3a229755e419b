// Command cron writes a report every five seconds, on one of its instances. To try it as a single process:
//
//	QUORUMLOCK_DEV=1 go run ./examples/cron
//
// To see that each report is written once, run this in three terminals. Change the port of QUORUMLOCK_ADDRESS to 7002 and 7003
// in the other two. They warn until all three run, and begin about 13 s later.
//
//	export QUORUMLOCK_DISCOVER=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//	QUORUMLOCK_ADDRESS=127.0.0.1:7001 go run ./examples/cron
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	opts, err := app.FromEnv(os.Getenv)
	if err != nil {
		log.Fatal(err)
	}
	node, err := quorumlock.Open(opts)
	if err != nil {
		log.Fatal(err)
	}
	if err := app.Serve(ctx, node, nil, func(ctx context.Context) error { return writeReports(ctx, node, os.Stdout) }); err != nil {
		log.Fatal(err)
	}
}

// writeReports runs until ctx ends. Every instance calls it, and at each planned time one of them writes the report.
func writeReports(ctx context.Context, node *quorumlock.Node, out io.Writer) error {
	return election.Cron(ctx, node, "report", election.Every(5*time.Second), func(_ context.Context, planned time.Time, _ fencing.Token) error {
		_, err := fmt.Fprintln(out, "the report for", planned.Format(time.TimeOnly)) // planned, because a run can start late
		return err
	})
}
