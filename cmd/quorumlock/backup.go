package main

import (
	"bytes"
	"cmp"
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

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/locktype"
)

// backup implements "quorumlock backup", which writes a backup of a running cluster or of a stopped replica's
// directory.
func (t *tool) backup() func(context.Context, []string) error {
	t.addDashboardFlags()
	dir := t.flags.String("dir", "", "back up the stopped replica in this `directory`")
	by := t.flags.String("by", defaultActor(), "your `name`, for the authorization check of the application that serves the dashboard")
	reason := t.flags.String("reason", "backup", "the reason for the backup, for the same check as -by")
	return func(ctx context.Context, args []string) error {
		name, err := requiredArg(args, "into which file?")
		if err == nil && *dir == "" {
			err = t.dashboardAPI.init()
		}
		if err != nil {
			return err
		}
		write := func(w io.Writer) error { return backup.WriteDirectory(*dir, w) }
		if *dir == "" {
			write = func(w io.Writer) error { return t.dashboardAPI.backup(ctx, *by, *reason, w) }
		}
		doBackup := func() (locktype.BackupInfo, error) { return saveBackup(name, write) }
		if name == "-" {
			if isTerminal(t.out) {
				return fmt.Errorf("%w: a backup is binary: redirect it to a file or a pipe", errUsage)
			}
			stdout := t.out
			t.out = t.errOut // the backup goes to stdout, so print the summary to stderr
			doBackup = func() (locktype.BackupInfo, error) { return streamBackup(stdout, write) }
		}
		info, err := doBackup()
		if err != nil {
			return err
		}
		return t.printResult(info, formatBackupInfo(info))
	}
}

// isTerminal reports whether w is a terminal, taken to be any character device other than the null device.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	null, nullErr := os.Stat(os.DevNull)
	return err == nil && info.Mode()&os.ModeCharDevice != 0 && (nullErr != nil || !os.SameFile(info, null))
}

// streamBackup writes a backup to w and verifies it concurrently.
func streamBackup(w io.Writer, write func(io.Writer) error) (info locktype.BackupInfo, err error) {
	pr, pw := io.Pipe()
	var verifier errgroup.Group
	verifier.Go(func() (err error) {
		info, err = backup.Inspect(pr)
		_ = pr.CloseWithError(err) // never fails
		return err
	})
	err = write(io.MultiWriter(w, pw))
	_ = pw.CloseWithError(err) // never fails
	if err = cmp.Or(err, verifier.Wait()); err != nil {
		err = fmt.Errorf("the backup is incomplete: %w", err)
	}
	return info, err
}

// backup downloads a backup to w from the first dashboard that can provide one. If the download fails partway, a later
// reader of the output detects the truncation.
func (dc *dashboardClient) backup(ctx context.Context, by, reason string, w io.Writer) error {
	body, err := json.Marshal(map[string]string{"by": by, "reason": reason})
	if err != nil {
		return err
	}
	return dc.tryEach(ctx, func(u *url.URL) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		timer := time.AfterFunc(dc.timeout, func() { cancel(fmt.Errorf("%s: no answer in %v", u.Redacted(), dc.timeout)) })
		resp, err := dc.send(ctx, http.MethodPost, u, "backup", nil /* query */, "application/json", bytes.NewReader(body))
		timer.Stop() // no timeout for the body, since its duration depends on its size
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		defer func() { _ = resp.Body.Close() }()
		if t := resp.Header.Get("Content-Type"); t != api.BackupType {
			return fmt.Errorf("%s: expected a backup, got %q", u.Redacted(), t)
		}
		if _, err = io.Copy(w, resp.Body); err != nil {
			err = permanentError{fmt.Errorf("%s: %w", u.Redacted(), err)} // a retry would append to the partial output
		}
		return err
	})
}

// saveBackup writes a backup to a temporary file, verifies it, and renames it to name. An existing file is replaced
// only by a complete, verified backup.
func saveBackup(name string, write func(io.Writer) error) (info locktype.BackupInfo, err error) {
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
	if info, err = backup.Inspect(f); err != nil {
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

// syncDirectory makes a new directory entry durable, on platforms that can sync directories.
func syncDirectory(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	_ = d.Sync()
	return d.Close()
}
