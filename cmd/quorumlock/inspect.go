package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/locktype"
)

// inspect implements "quorumlock inspect", which describes the data directory of a stopped replica.
func (t *tool) inspect() func(context.Context, []string) error {
	t.flags.BoolVar(&t.json, "json", false, "print JSON")
	return func(_ context.Context, args []string) error {
		dir, err := requiredArg(args, "which directory?")
		if err != nil {
			return err
		}
		info, err := datadir.Inspect(dir)
		if err != nil {
			return err
		}
		return t.printResult(info, formatDirectoryInfo(info))
	}
}

func formatDirectoryInfo(info datadir.DirectoryInfo) string {
	how := "initial member"
	if info.Joined {
		how = "joined later"
	}
	text := formatTable(formatCells("DIRECTORY", info.Path),
		formatCells("cluster", info.Cluster),
		formatCells("replica", info.Replica, how),
		formatCells("host", info.Hostname),
		formatCells("epoch", info.Epoch), // the incarnation number of the replica's process
	)
	var rows []string
	for _, id := range slices.Sorted(maps.Keys(mergeMaps(info.InitialMembers, info.Peers))) {
		rows = append(rows, formatCells(id, info.InitialMembers[id], info.Peers[id]))
	}
	text += "\n" + formatTable("REPLICA\tINITIAL ADDRESS\tLAST KNOWN ADDRESS", rows...)
	rows = nil
	for i, g := range info.Groups {
		rows = append(rows, formatCells(i, g.Term, g.Vote, g.First, g.Last, g.Committed, g.Snapshot, g.SnapshotFile))
	}
	return text + "\n" + formatTable("GROUP\tTERM\tVOTE\tFIRST ENTRY\tLAST\tCOMMITTED\tSNAPSHOT\tFILE", rows...)
}

// A build identifies the version of this program, its Go toolchain and its platform.
type build struct {
	Version  string `json:"version"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func (t *tool) version() func(context.Context, []string) error {
	t.flags.BoolVar(&t.json, "json", false, "print JSON")
	return func(_ context.Context, args []string) error {
		if err := rejectArgs(args); err != nil {
			return err
		}
		b := build{Version: "unknown", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
		if info, ok := debug.ReadBuildInfo(); ok {
			b.Version = info.Main.Version
		}
		return t.printResult(b, fmt.Sprintln("quorumlock", b.Version, b.Go, b.Platform))
	}
}

func mergeMaps(a, b map[uint64]string) map[uint64]string {
	all := make(map[uint64]string)
	maps.Copy(all, a)
	maps.Copy(all, b)
	return all
}

// explainRestore implements "quorumlock restore". It only verifies a backup and prints instructions, since the replicas
// do the restoring.
func (t *tool) explainRestore() func(context.Context, []string) error {
	t.flags.BoolVar(&t.json, "json", false, "print JSON")
	return func(_ context.Context, args []string) error {
		name, err := requiredArg(args, "which backup?")
		if err != nil {
			return err
		}
		from := t.in
		if name != "-" {
			f, err := os.Open(name)
			if err != nil {
				return err
			}
			defer func() { _ = f.Close() }()
			from = f
		}
		info, err := backup.Inspect(from)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return t.printResult(info, formatBackupInfo(info)+`
The backup is valid. To restore it, stop every process of the old cluster. Then start each replica with
these Options: an empty directory in Dir; all replicas listed in Peers or in Members; a new Cluster name; and
Options.Restore set to the path of a copy of this file (the replicas compare checksums). See docs/PEERS.md.
`)
	}
}

// formatBackupInfo returns a summary of a backup.
func formatBackupInfo(info locktype.BackupInfo) string {
	text := formatTable(formatCells("CLUSTER", info.Cluster),
		formatCells("written", info.At.Format("2006-01-02 15:04:05 MST")),
		formatCells("level", info.Level), // feature level (format version)
		formatCells("checksum", info.Sum))
	var rows []string
	for i, g := range info.Groups {
		rows = append(rows, formatCells(i, g.Term, g.Index, g.Token, g.Locks, g.Sessions, g.Jobs))
	}
	return text + "\n" + formatTable("GROUP\tTERM\tINDEX\tTOKEN\tLOCKS\tSESSIONS\tJOBS", rows...)
}
