package main

import (
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// keyYieldWait covers the slowest move: the routed requests drain, no other process starts the key, and its former process
// takes it again.
const keyYieldWait = 30 * time.Second

// isKey reports whether a lock is that of a key of a spread.
func isKey(l api.Lock) bool { return l.Election != nil && l.Election.Spread != "" }

// releasedKey reports where a key has gone after its term has ended.
func releasedKey(before, l api.Lock, waited time.Duration) string {
	name, from, to := shellQuote(before.Name), firstHolder(before), firstHolder(l)
	switch {
	case len(l.Holders) == 0:
		return fmt.Sprintf("released: the term of %s on %s has ended, but no process has started the key %v after the request.",
			name, api.Printable(from.Owner), waited) + stepAfterLine("check again with", "election "+asArgument(before.Name))
	case to.Replica == from.Replica && to.Client == from.Client:
		return fmt.Sprintf("not moved: the term of %s has ended, but %s has taken the key again, with token %s.",
			name, api.Printable(to.Owner), api.Printable(to.Token)) +
			stepAfterLine("check that another process lists the key and accepts keys:", "elections "+asArgument(before.Election.Spread))
	}
	return fmt.Sprintf("done: %s: %s has moved from %s to %s, with token %s",
		yieldAction.path, name, api.Printable(from.Owner), api.Printable(to.Owner), api.Printable(to.Token))
}

// ignoredKeyAdvice says why a key may stay with its holder.
func ignoredKeyAdvice(l api.Lock) string {
	return "A key stays if no other process accepts keys, or if its holder runs an earlier release. Its function may also be slow to return." +
		stepAfterLine("see the state of each process with", "elections "+asArgument(l.Election.Spread)) +
		"\nIf another process accepts keys and the key still stays, shut down the holder's process."
}
