package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
)

// A config is all that a worker needs to know.
type config struct {
	Address, Dir string
	ListFile     string // has the addresses of all workers
}

// discover reads the addresses from a file. In Kubernetes, quorumlock.DNS takes its place.
func (c config) discover(context.Context) ([]string, error) {
	list, err := os.ReadFile(c.ListFile)
	return strings.Fields(string(list)), err
}

func workerMain() int {
	if err := work(); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		return exitFailed
	}
	return exitOK
}

// work joins the cluster and runs tenants, until the director is gone.
func work() error {
	var c config
	if err := json.NewDecoder(os.Stdin).Decode(&c); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the director is gone
	}()
	slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stdout, nil))) // the director reads this log

	node, err := quorumlock.Open(quorumlock.Options{
		Discover: c.discover,
		Address:  c.Address,
		Dir:      c.Dir,
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return err
	}
	return app.Serve(ctx, node, nil, func(ctx context.Context) error { return runTenants(ctx, node) })
}
