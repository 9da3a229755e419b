package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

func (t *tool) backup() func(context.Context, []string) error {
	t.look()
	dir := t.flags.String("dir", "", "back up the stopped replica in this `directory`")
	by := t.flags.String("by", self(), "your `name`, which the application sees")
	reason := t.flags.String("reason", "backup", "why")
	return func(ctx context.Context, args []string) error {
		name, err := need(args, "into which file?")
		if err == nil && *dir == "" {
			err = t.pages.open()
		}
		if err != nil {
			return err
		}
		write := func(w io.Writer) error { return quorumlock.BackupDirectory(*dir, w) }
		if *dir == "" {
			write = func(w io.Writer) error { return t.pages.backup(ctx, *by, *reason, w) }
		}
		take := func() (quorumlock.BackupInfo, error) { return save(name, write) }
		if name == "-" {
			if shown(t.out) {
				return fmt.Errorf("%w: a backup is binary: redirect it to a file or a pipe", errUsage)
			}
			to := t.out
			t.out = t.err // for what is said of it
			take = func() (quorumlock.BackupInfo, error) { return pass(to, write) }
		}
		info, err := take()
		if err != nil {
			return err
		}
		if t.json {
			return t.encode(backupJSON(info))
		}
		return t.contents(info)
	}
}

// shown reports whether what is written to w appears on a terminal.
func shown(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	is, err := f.Stat()
	null, none := os.Stat(os.DevNull)
	return err == nil && is.Mode()&os.ModeCharDevice != 0 && (none != nil || !os.SameFile(is, null))
}

// pass writes a backup to w, and verifies it on the way.
func pass(w io.Writer, write func(io.Writer) error) (info quorumlock.BackupInfo, err error) {
	r, copied := io.Pipe()
	var read errgroup.Group
	read.Go(func() (err error) {
		info, err = quorumlock.InspectBackup(r)
		_ = r.CloseWithError(err) // it never fails
		return err
	})
	err = write(io.MultiWriter(w, copied))
	_ = copied.CloseWithError(err) // nor does this
	if bad := read.Wait(); err == nil {
		err = bad
	}
	if err != nil {
		err = fmt.Errorf("the backup is incomplete: %w", err)
	}
	return info, err
}

// backup has the first page that can write a backup. What a page that failed has written
// is recognized as cut short when it is read.
func (p *pages) backup(ctx context.Context, by, reason string, w io.Writer) error {
	ask, err := json.Marshal(map[string]string{"by": by, "reason": reason})
	if err != nil {
		return err
	}
	return p.first(ctx, func(u *url.URL) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		patience := time.AfterFunc(p.timeout, func() { cancel(fmt.Errorf("%s: no answer in %v", u.Redacted(), p.timeout)) })
		answer, err := p.send(ctx, http.MethodPost, u, "backup", nil, "application/json", bytes.NewReader(ask))
		patience.Stop() // how long the rest takes depends on how much it is
		if cause := context.Cause(ctx); err != nil && cause != nil {
			return cause
		}
		if err != nil {
			return err
		}
		defer func() { _ = answer.Body.Close() }()
		if t := answer.Header.Get("Content-Type"); t != api.BackupType {
			return fmt.Errorf("%s: expected a backup, got %q", u.Redacted(), t)
		}
		if _, err = io.Copy(w, answer.Body); err != nil {
			err = refusal{fmt.Errorf("%s: %w", u.Redacted(), err)} // the next one would write behind it
		}
		return err
	})
}

// save writes a file that is there whole and verified, or not at all. What it replaces
// stays until then.
func save(name string, write func(io.Writer) error) (info quorumlock.BackupInfo, err error) {
	f, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".part-*")
	if err != nil {
		return info, err
	}
	defer func() {
		if err != nil {
			_ = f.Close() // it may be closed already
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	if err := write(f); err != nil {
		return info, err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return info, err
	}
	if info, err = quorumlock.InspectBackup(f); err != nil {
		return info, err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil { // Windows does not rename an open file
		return info, err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return info, err
	}
	return info, syncDirectory(filepath.Dir(name))
}

// syncDirectory makes a new name durable, where directories can be synced.
func syncDirectory(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	_ = d.Sync()
	return d.Close()
}
