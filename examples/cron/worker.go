package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// A config is all that a worker needs to know.
type config struct {
	ID       uint64
	Members  map[uint64]string
	Dir, Job string
}

func workerMain() int {
	fmt.Fprintln(os.Stderr, "worker:", work())
	return exitFailed
}

// work writes a report every second, unless another worker does. The director reads its log.
func work() error {
	var c config
	if err := json.Unmarshal([]byte(os.Getenv(workerEnv)), &c); err != nil {
		return err
	}
	node, err := quorumlock.Open(quorumlock.Options{
		Address: c.Members[c.ID], Peers: slices.Collect(maps.Values(c.Members)), Dir: c.Dir, Cluster: "cron",
		ElectionTimeout: 400 * time.Millisecond, SessionTTL: 2 * time.Second,
	})
	if err != nil {
		return err
	}
	defer node.Close()
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the director is gone
	}()
	if err := node.Ready(ctx); err != nil {
		return err
	}

	log := slog.New(slog.NewJSONHandler(os.Stdout, nil))
	return election.Cron(ctx, node, c.Job, election.Every(time.Second), func(_ context.Context, planned time.Time, _ fencing.Token) error {
		log.Info(msgRan, "planned", planned, "leader", node.Status().Groups[0].Leader)
		return nil
	}, election.Logger(log))
}
