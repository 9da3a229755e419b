package main

import (
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// formatPeerAuthentication returns one line for each way in which the queried processes authenticate their peers. A line
// names its URLs unless it applies to all. Remote clients and earlier releases report nothing.
func formatPeerAuthentication(all []replicaStatus) (text string) {
	modes, urls := groupURLs(all, func(s replicaStatus) string { return s.PeerAuthentication })
	for _, mode := range modes {
		line := "peer authentication: " + mode
		if mode == "none" || mode == "optional" {
			line += " (anyone who reaches the peer port can take any lock)"
		}
		if len(urls[mode]) < len(all) {
			line += ", at " + strings.Join(urls[mode], " ")
		}
		text += api.Printable(line) + "\n"
	}
	return text
}
