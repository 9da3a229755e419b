package main

import (
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// This file marks the output that comes from a replica without a quorum. What that replica lists may have ended, so nothing
// may read as if it went on.

const staleWarning = "warning: no quorum. Showing the replica's last known state, without the unreplicated locks (fast/...). " +
	"Holders and elected leaders that reach no quorum stop when their leases end. quorumlock status shows the next step."

// staleHeadings rewords the table headings that would claim the present.
var staleHeadings = strings.NewReplacer("\tLEADER\t", "\tLAST KNOWN LEADER\t", "\tHELD BY\t", "\tLAST HELD BY\t")

// ongoingAge returns the age of something that goes on, such as a hold. A stale one has no known age.
func ongoingAge(since time.Time, stale bool) string {
	if stale {
		return "unknown"
	}
	return formatAge(since)
}

// lastKnown puts a stale state into the past.
func lastKnown(state string, stale bool) string {
	if stale {
		return prefixKnown("was ", state)
	}
	return state
}

// markStale sets the field Stale of each item that has one. The tool prints the items without their page, which has the mark.
func markStale[T any](items []T) {
	for i := range items {
		switch item := any(&items[i]).(type) {
		case *api.Lock:
			item.Stale = true
		case *api.Election:
			item.Stale = true
		case *api.Job:
			item.Stale = true
		case *api.Session:
			item.Stale = true
		case *api.Client:
			item.Stale = true
		}
	}
}
