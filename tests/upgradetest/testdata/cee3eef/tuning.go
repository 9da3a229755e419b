package main

// This file replaces ../driver/tuning.go for cee3eef and 0652077.

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/lab"
)

func setSnapshotEntries(options *quorumlock.Options, entries uint64) { lab.Tune(options, 0, entries) }
