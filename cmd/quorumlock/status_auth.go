package main

import (
	"maps"
	"slices"
	"strconv"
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

// formatSecretCounts returns one line for each number of secrets, or "" if no process reports one. A line names its
// processes unless it applies to all. With Discover, it also covers the instances that were not queried.
func formatSecretCounts(all []replicaStatus, instances []api.Member) (text string) {
	counts := make(map[string]int) // by the name of the instance, or else by URL
	for _, m := range instances {
		counts[m.InstanceName] = m.SecretCount
	}
	for _, s := range all {
		switch {
		case s.Cluster == nil && len(instances) > 0: // the instances include it
		case s.Cluster == nil:
			counts[s.URL] = 0
		case s.PeerAuthentication == "" && s.Client && !s.Instance: // a remote client has no peers
		case s.InstanceName != "":
			counts[s.InstanceName] = s.SecretCount
		default:
			counts[s.URL] = s.SecretCount
		}
	}
	names := make(map[int][]string)
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		names[counts[name]] = append(names[counts[name]], name)
	}
	if len(names[0]) == len(counts) {
		return ""
	}
	for _, count := range slices.Sorted(maps.Keys(names)) {
		line := "secrets: " + strconv.Itoa(count)
		if count == 0 {
			line = "secrets: none or unknown"
		}
		if len(names) > 1 {
			line += ", at " + strings.Join(names[count], " ")
		}
		text += api.Printable(line) + "\n"
	}
	return text
}
