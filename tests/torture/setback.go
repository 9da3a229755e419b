package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
)

// setBack puts a worker's directory back to a copy that is one start old, and starts it on
// that again and again, as a supervisor would: it must say so at each start and be granted
// nothing. Then it has its own directory again.
func (d *director) setBack() (string, func(context.Context) error, error) {
	id := d.victims(1, replicas)[0]
	data := d.dataOf(id)
	backup, kept := filepath.Join(d.dir, fmt.Sprintf("backup-%d", id)), filepath.Join(d.dir, fmt.Sprintf("kept-%d", id))
	if err := errors.Join(d.end(id), os.CopyFS(backup, os.DirFS(data)), d.start(id)); err != nil {
		return "", nil, err
	}
	again := d.now()
	if !d.until(context.Background(), recoverLimit, func() bool { return d.grantedTo(id, again) }) {
		d.history.wrong("worker %d was not granted a lock within %v of its start", id, recoverLimit)
	}
	d.pass(context.Background(), time.Second) // all greet whoever has started
	if err := errors.Join(d.end(id), move(data, kept), move(backup, data), d.start(id)); err != nil {
		return "", nil, err
	}
	began := d.now()
	d.crew[id].Doomed = true // it may give up
	return fmt.Sprintf("of %d by one start", id), func(ctx context.Context) error {
		for range 1 + d.rng.IntN(3) {
			d.until(ctx, recoverLimit, func() bool { return d.refusedAsCopy(id) })
			switch {
			case ctx.Err() != nil:
			case d.grantedTo(id, began):
				d.history.wrong("worker %d was granted a lock with an old copy of its directory", id)
			case !d.refusedAsCopy(id):
				d.history.wrong("worker %d was not refused with an old copy of its directory; %s", id, d.crew[id].LastWords())
			default:
				d.result("set-back").notes["refused"]++
			}
			if err := d.end(id); err != nil {
				return err
			}
			_ = os.Remove(filepath.Join(data, "REFUSED.txt")) // so that only the others know
			if err := d.start(id); err != nil {
				return err
			}
			d.crew[id].Doomed = true
		}
		return errors.Join(d.end(id), os.RemoveAll(data), move(kept, data), d.startAgain(id))
	}, nil
}

// refusedAsCopy tells whether a worker's present process has said that it was refused.
func (d *director) refusedAsCopy(id uint64) bool {
	text, err := os.ReadFile(d.crew[id].Log)
	return err == nil && strings.Contains(string(text), quorumlock.ErrWiped.Error())
}

// move moves a directory, to another disk too.
func move(from, to string) error {
	return errors.Join(os.CopyFS(to, os.DirFS(from)), os.RemoveAll(from))
}
