package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/quorumlock/quorumlock"
)

// A config is all that a worker needs to know.
type config struct {
	Name, Dir     string
	Address, HTTP string
	All           []string // the Address of each worker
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
		Discover: func(context.Context) ([]string, error) { return c.All, nil }, // in Kubernetes: quorumlock.DNS
		Address:  c.Address,
		Dir:      c.Dir,
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return err
	}
	return serve(ctx, node, c.Name, c.HTTP)
}
