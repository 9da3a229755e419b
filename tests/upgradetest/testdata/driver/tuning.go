package main

// For cee3eef and 0652077, ../cee3eef/tuning.go replaces this file.

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

func setSnapshotEntries(options *quorumlock.Options, entries uint64) { probe.Tune(options, 0, entries) }
