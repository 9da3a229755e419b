package main

// The API after d59d7776. The releases up to that one are built without this file.

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/election"
)

func init() {
	reportLoad = func(ctx context.Context, term *election.Term, load int) {
		for last := time.Now(); ctx.Err() == nil; {
			time.Sleep(200 * time.Millisecond)
			elapsed := time.Since(last) // a busy machine sleeps for longer, which must not lower the load
			term.Progress(load * int(elapsed.Milliseconds()))
			last = last.Add(elapsed)
		}
	}
}
