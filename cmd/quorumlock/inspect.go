package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"

	"github.com/quorumlock/quorumlock"
)

func (t *tool) inspect() func(context.Context, []string) error {
	t.flags.BoolVar(&t.json, "json", false, "print JSON")
	return func(_ context.Context, args []string) error {
		dir, err := need(args, "which directory?")
		if err != nil {
			return err
		}
		info, err := quorumlock.InspectDirectory(dir)
		if err != nil {
			return err
		}
		if t.json {
			return t.encode(directoryJSON(info))
		}
		return t.directory(info)
	}
}

func (t *tool) directory(info quorumlock.DirectoryInfo) error {
	how := "initial member"
	if info.Joined {
		how = "joined later"
	}
	if err := t.table(row("DIRECTORY", info.Path),
		row("cluster", info.Cluster),
		row("replica", info.Replica, how),
		row("host", info.Hostname),
		row("epoch", info.Epoch)); err != nil {
		return err
	}
	var rows []string
	for _, id := range slices.Sorted(maps.Keys(merged(info.InitialMembers, info.Peers))) {
		rows = append(rows, row(id, info.InitialMembers[id], info.Peers[id]))
	}
	if err := t.table("\nREPLICA\tINITIAL ADDRESS\tLAST KNOWN ADDRESS", rows...); err != nil {
		return err
	}
	rows = nil
	for i, g := range info.Groups {
		rows = append(rows, row(i, g.Term, g.Vote, g.First, g.Last, g.Committed, g.Snapshot, g.SnapshotFile))
	}
	return t.table("\nGROUP\tTERM\tVOTE\tFIRST ENTRY\tLAST\tCOMMITTED\tSNAPSHOT\tFILE", rows...)
}

// A build is what this program was made of.
type build struct {
	Version  string `json:"version"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func (t *tool) version() func(context.Context, []string) error {
	t.flags.BoolVar(&t.json, "json", false, "print JSON")
	return func(_ context.Context, args []string) error {
		if err := none(args); err != nil {
			return err
		}
		b := build{Version: "unknown", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
		if info, ok := debug.ReadBuildInfo(); ok {
			b.Version = info.Main.Version
		}
		if t.json {
			return t.encode(b)
		}
		_, err := fmt.Fprintln(t.out, "quorumlock", b.Version, b.Go, b.Platform)
		return err
	}
}

func merged(a, b map[uint64]string) map[uint64]string {
	all := make(map[uint64]string)
	maps.Copy(all, a)
	maps.Copy(all, b)
	return all
}

func (t *tool) restore() func(context.Context, []string) error {
	t.flags.BoolVar(&t.json, "json", false, "print JSON")
	return func(_ context.Context, args []string) error {
		name, err := need(args, "which backup?")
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
		info, err := quorumlock.InspectBackup(from)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if t.json {
			return t.encode(backupJSON(info))
		}
		if err := t.contents(info); err != nil {
			return err
		}
		_, err = fmt.Fprintf(t.out, `
The backup is valid. To restore it, stop every process of the old cluster. Then start each replica with an
empty Dir, Peers or all Members, a new Cluster name, and Options.Restore set to the path of a copy of this file
(the replicas compare checksums). See docs/OPERATIONS.md.
`)
		return err
	}
}

// contents shows what is in a backup.
func (t *tool) contents(info quorumlock.BackupInfo) error {
	if err := t.table(row("CLUSTER", info.Cluster),
		row("written", info.At.Format("2006-01-02 15:04:05 MST")),
		row("level", info.Level),
		row("checksum", info.Sum)); err != nil {
		return err
	}
	var rows []string
	for i, g := range info.Groups {
		rows = append(rows, row(i, g.Term, g.Index, g.Token, g.Locks, g.Sessions, g.Jobs))
	}
	return t.table("\nGROUP\tTERM\tINDEX\tTOKEN\tLOCKS\tSESSIONS\tJOBS", rows...)
}
