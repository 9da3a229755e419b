package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/crew"
)

// A run may take any time while invoices are being paid. It gives up once the payments stop.
func TestRunEndsOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, watchdog := crew.Watch(t.Context())
		defer watchdog.Stop()
		d := &director{
			invoices: []invoice{{Number: "R-1"}, {Number: "R-2"}, {Number: "R-3"}},
			ledger:   &ledger{path: filepath.Join(t.TempDir(), "ledger.db")},
			story:    &story{w: io.Discard, watchdog: watchdog},
			ticker:   time.NewTicker(progressEvery),
		}
		defer d.ticker.Stop()
		if err := d.ledger.create(ctx, d.invoices); err != nil {
			t.Fatal(err)
		}

		for i, inv := range d.invoices {
			if err := d.pass(ctx, crew.StallLimit-2*progressEvery); err != nil {
				t.Fatalf("after %d payments: %v", i, err)
			}
			if err := d.ledger.pay(ctx, payment{Invoice: inv.Number, Token: fencing.Token(i + 1)}); err != nil {
				t.Fatal(err)
			}
		}

		err := d.pass(ctx, crew.StallLimit+2*progressEvery)
		if err == nil || !strings.Contains(err.Error(), "without progress") {
			t.Errorf("a run without payments ended with %v", err)
		}
	})
}
