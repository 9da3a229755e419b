package main

import (
	"errors"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// compareClusters fills in OtherClusters.
func compareClusters(all []seen) {
	for i := range all {
		s := &all[i]
		for _, other := range all {
			if differentClusters(s.Cluster, other.Cluster) && !slices.Contains(s.OtherClusters, other.URL) {
				s.OtherClusters = append(s.OtherClusters, other.URL)
			}
		}
	}
}

// differentClusters reports whether two answers prove that they come from two clusters. Clients and older releases give no
// cluster id. Their members count instead, but only if a quorum has confirmed them: a replica that joins or lags may know
// none of the current ones.
func differentClusters(a, b *api.Cluster) bool {
	switch {
	case a == nil || b == nil:
		return false
	case a.ClusterID != "" && b.ClusterID != "":
		return a.ClusterID != b.ClusterID
	case !canLock(a) || !canLock(b) || len(a.Members) == 0 || len(b.Members) == 0:
		return false
	}
	return !slices.ContainsFunc(a.Members, func(m api.Member) bool {
		return slices.ContainsFunc(b.Members, func(n api.Member) bool { return maybeSameMember(m, n) })
	})
}

// maybeSameMember allows for an address that a replica was never told.
func maybeSameMember(m, n api.Member) bool {
	return m.Replica == n.Replica && (m.Address == "" || n.Address == "" || hostport.Same(m.Address, n.Address))
}

// differences says which URLs lead to different clusters. Those that differ from the same others share a line.
func differences(all []seen) (lines []string) {
	var order []string
	urls := make(map[string][]string)
	for _, s := range all {
		others := strings.Join(s.OtherClusters, ", ")
		if others == "" || slices.Contains(urls[others], s.URL) {
			continue
		}
		if urls[others] == nil {
			order = append(order, others)
		}
		urls[others] = append(urls[others], s.URL)
	}
	for _, others := range order {
		lines = append(lines, "locks at "+strings.Join(urls[others], ", ")+" are not shared with "+others)
	}
	return lines
}

// oneCluster fails if the answers come from several clusters, however healthy each is.
func oneCluster(all []seen) error {
	if slices.ContainsFunc(all, func(s seen) bool { return len(s.OtherClusters) > 0 }) {
		return errors.New("the addresses lead to different clusters, each of which grants the same locks: " +
			"check -url, and that all replicas have the same list of peers and no QUORUMLOCK_DEV")
	}
	return nil
}
