package app

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// describeHang names the locks whose work delays a shutdown, and says what to change.
func describeHang(node *quorumlock.Node) string {
	// A spread keeps locks for itself while any of its keys runs.
	locks := slices.DeleteFunc(door.Core(node).SessionManager().LocksInUse(), func(name string) bool {
		return strings.HasSuffix(name, spread.LockSuffix)
	})
	text := "A function must return when its context ends"
	if len(locks) > 0 {
		text = "The work under " + quoteSome(locks) + " has not returned. " + text
	}
	if slices.ContainsFunc(locks, func(name string) bool { return strings.HasSuffix(name, cron.LockSuffix) }) {
		text += ", and an election.Drain must be shorter than " + drainTimeout.String()
	}
	return text
}

// quoteSome lists the first few names, since every key of a spread may hang.
func quoteSome(names []string) string {
	const maxShown = 5
	var shown []string
	for _, name := range names[:min(len(names), maxShown)] {
		shown = append(shown, strconv.Quote(name))
	}
	text := strings.Join(shown, ", ")
	if more := len(names) - len(shown); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
