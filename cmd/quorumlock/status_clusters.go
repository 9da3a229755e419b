package main

import (
	"errors"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// fillOtherClusters fills each status's OtherClusters with the URLs that belong to a different cluster.
func fillOtherClusters(all []replicaStatus) {
	for i := range all {
		s := &all[i]
		for _, other := range all {
			if differentClusters(s.Cluster, other.Cluster) && !slices.Contains(s.OtherClusters, other.URL) {
				s.OtherClusters = append(s.OtherClusters, other.URL)
			}
		}
	}
}

// differentClusters reports whether two responses provably come from different clusters. Clients (processes without a
// replica) and older releases report no cluster ID. In that case the member lists are compared, but only if a quorum
// has confirmed both: a joining or lagging replica may know none of the current members.
func differentClusters(a, b *api.Cluster) bool {
	switch {
	case a == nil || b == nil:
		return false
	case a.ClusterID != "" && b.ClusterID != "":
		return a.ClusterID != b.ClusterID
	case !isReadyWithQuorum(a) || !isReadyWithQuorum(b) || len(a.Members) == 0 || len(b.Members) == 0:
		return false
	}
	return !slices.ContainsFunc(a.Members, func(m api.Member) bool {
		return slices.ContainsFunc(b.Members, func(n api.Member) bool { return maybeSameMember(m, n) })
	})
}

// maybeSameMember reports whether m and n could be the same member. An empty address matches any, since a replica may
// never have learned a member's address.
func maybeSameMember(m, n api.Member) bool {
	return m.Replica == n.Replica && (m.Address == "" || n.Address == "" || hostport.Same(m.Address, n.Address))
}

// otherClusterWarnings returns warnings that name the URLs of different clusters. URLs with the same OtherClusters share
// a line.
func otherClusterWarnings(all []replicaStatus) (lines []string) {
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

// checkSingleCluster returns an error if the responses come from several clusters, even if each of them is healthy.
func checkSingleCluster(all []replicaStatus) error {
	if slices.ContainsFunc(all, func(s replicaStatus) bool { return len(s.OtherClusters) > 0 }) {
		return errors.New("the addresses lead to different clusters, each of which grants the same locks: " +
			"check -url, that all processes have the same discovery list (QUORUMLOCK_DISCOVER) or the same list of peers, " +
			"and that none has the environment variable QUORUMLOCK_DEV, which makes each process a separate cluster")
	}
	return nil
}
