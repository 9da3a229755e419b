package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// An instanceSystem is one of five processes of an application that embeds the library.
type instanceSystem struct {
	node        *quorumlock.Node
	description string
}

// startInstance does not wait for a quorum, since the other processes may start later: see joinTurn.
func startInstance(o order) (system, error) {
	addresses := slices.Sorted(maps.Values(o.Members))
	options := quorumlock.Options{Address: o.Members[o.ID], Cluster: "bench"}
	description := "five processes, each grant waits for an fsync"
	if o.System == peersName {
		options.Peers = addresses
		options.Dir = o.Dir
	} else {
		options.Discover = func(context.Context) ([]string, error) { return slices.Clone(addresses), nil }
		// The temporary directory must be on the disk of the other systems, and be removed with their files.
		if err := os.Setenv("TMPDIR", o.Dir); err != nil {
			return nil, err
		}
		description = "five processes, default options, no grant waits for an fsync"
		if dir.MountID(o.Dir) == "" {
			description = "five processes, default options, each grant waits for an fsync on this file system"
		}
	}
	if o.System == secretName {
		options.Secrets = []string{"the secret of a cluster that only measures"}
	}
	if o.With == withSlowDisk {
		disk := lab.NewSlowDisk()
		disk.SetSyncDelay(addedSyncTime)
		probe.Overrides(&options).Platform.Disk = disk
	}
	node, err := quorumlock.Open(options)
	return instanceSystem{node, description}, err
}

func (s instanceSystem) about() string { return s.description }
func (s instanceSystem) stop()         {}

func (s instanceSystem) lockers(_ context.Context, n int, _ string, _ bool) ([]locker, error) {
	return slices.Repeat([]locker{nodeLocker{s.node}}, n), nil
}

// joinTurn returns when the process has been granted a lock and is one of five voters.
func joinTurn(ctx context.Context, s system, o order, _ map[string]float64) error {
	node := s.(instanceSystem).node
	if err := node.Ready(ctx); err != nil {
		return err
	}
	if err := takeAndRelease(ctx, node, newName(o.ID, false)); err != nil {
		return err
	}
	if !waitUntil(ctx, func() bool {
		status := node.Status()
		return !status.Client && len(status.Voters) == replicas
	}) {
		return fmt.Errorf("not one of %d voters after %s", replicas, stallLimit)
	}
	return nil
}

func roleTurn(_ context.Context, s system, _ order, values map[string]float64) error {
	status := s.(instanceSystem).node.Status()
	if len(status.Groups) > 0 && status.Groups[0].Leader == status.ReplicaID {
		values["leads"] = 1
	}
	return status.Err
}

// ownPairsTurn is pairsTurn for one of several processes. It begins at o.At, and its names have the prefix o.Name.
func ownPairsTurn(ctx context.Context, s system, o order, values map[string]float64) error {
	lockers, err := s.lockers(ctx, o.Callers, everywhere, false)
	if err != nil || len(lockers) == 0 {
		return err
	}
	names := make([]nameCycle, len(lockers))
	for i := range names {
		names[i] = variedNames(o.Name, fmt.Sprint(instancesJob, o.ID), i)
	}
	wait(ctx, time.Until(o.start()))
	r := new(load).run(ctx, lockers, func(i int) nameCycle { return names[i] }, time.Until(o.start().Add(o.Warm)), o.For)
	return r.into(values)
}
