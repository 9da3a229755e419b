package simulation

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
)

// damageDirectory cuts the log of a stopped replica short, or takes its snapshot away. Open must refuse that, and change nothing:
// the replica goes on once the file is put back.
func (w *realPlatform) damageDirectory(_ Event, d dice, p *process) {
	m, l := w.machineOf(p), read(w.world, &p.life)
	if l == nil || read(w.world, &l.Ready) == 0 {
		return
	}
	w.stopReplica(p, pick(d, byClose, byShutdown))
	w.countReplicas()
	what, repair, err := pick(d, cutLog, cutLog, hideSnapshot)(m.disk, d)
	if err == nil && repair != nil {
		o := w.replicaOptions(m.disk.of.cluster)
		m.place(&o, m.disk)
		node, refusal := quorumlock.Open(o)
		if !errors.Is(refusal, quorumlock.ErrDirectory) {
			w.surprise("%s: %s, and Open returns %v", l.Name, what, refusal)
		}
		if refusal == nil {
			_ = node.Close()
		}
		err = repair()
	}
	if err != nil {
		w.surprise("%s: %s: %v", l.Name, what, err)
	}
	w.startReplica(p)
	w.countReplicas()
}

// hideSnapshot renames the only snapshot of a group. repair is nil if no group has exactly one.
func hideSnapshot(on *disk, d dice) (what string, repair func() error, err error) {
	files, err := filepath.Glob(filepath.Join(on.dir, "*/*/*/snapshot-part-*/*/*/*.gbsnap"))
	files = slices.DeleteFunc(files, func(file string) bool {
		siblings, _ := os.ReadDir(filepath.Dir(filepath.Dir(file)))
		_, notPending := os.Stat(filepath.Join(filepath.Dir(file), "dragonboat.snapshot.message"))
		return len(siblings) > 1 || notPending == nil || filepath.Ext(filepath.Dir(file)) != ""
	})
	if len(files) == 0 {
		return "", nil, err
	}
	file := pick(d, files...)
	return file + " is missing", func() error { return os.Rename(file+".hidden", file) }, os.Rename(file, file+".hidden")
}

// cutLog shortens the newest segment. repair is nil if that has lost nothing, as in the unused part of a reused file.
func cutLog(on *disk, d dice) (what string, repair func() error, err error) {
	hosts, err := filepath.Glob(filepath.Join(on.dir, "*/*/[01]*"))
	if len(hosts) != 1 {
		return "the log is not found", nil, errors.Join(err, fmt.Errorf("the candidates are %q", hosts))
	}
	dir := filepath.Join(hosts[0], raftlog.Directory)
	names, err := on.List(dir)
	if err != nil {
		return "the log is not found", nil, err
	}
	file := filepath.Join(dir, slices.Max(slices.DeleteFunc(names, func(name string) bool { return filepath.Ext(name) != ".log" })))
	whole, err := on.read(file)
	if err != nil {
		return file, nil, err
	}
	before, size := on.logState(dir), d.IntN(len(bytes.TrimRight(whole, "\x00")))
	what, err = fmt.Sprintf("%s is cut to %d bytes", file, size), on.write(file, whole[:size])
	if on.logState(dir) == before {
		return what, nil, err
	}
	return what, func() error { return on.write(file, whole) }, err
}

// logState describes the terms, votes and entries of a log, or why it cannot be read.
func (on *disk) logState(dir string) string {
	log, err := raftlog.OpenReadOnly(on.Disk, dir)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = log.Close() }()
	nodes, _ := log.ListNodeInfo()
	var groups []string
	for _, n := range nodes {
		snapshot, _ := log.GetSnapshot(n.ShardID, n.ReplicaID)
		s, err := log.ReadRaftState(n.ShardID, n.ReplicaID, snapshot.Index)
		groups = append(groups, fmt.Sprint(n, s.State.Term, s.State.Vote, s.FirstIndex+s.EntryCount, err))
	}
	slices.Sort(groups)
	return fmt.Sprint(groups)
}

func (on *disk) read(file string) ([]byte, error) {
	f, err := on.Open(file)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(f)
	return content, errors.Join(err, f.Close())
}

// write replaces a file durably.
func (on *disk) write(file string, content []byte) error {
	f, err := on.Create(file)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if f, err = on.OpenDir(filepath.Dir(file)); err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
