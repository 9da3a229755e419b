// Package reporttest builds the clusters, reports and streams that the tests of discovery share.
package reporttest

import (
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// Addr returns the address of host n. Addresses sort as their numbers do, up to 9.
func Addr(n int) string { return fmt.Sprintf("198.19.0.%d:7000", n) }

// Addrs returns the addresses of the hosts.
func Addrs(hosts ...int) (addresses []string) {
	for _, n := range hosts {
		addresses = append(addresses, Addr(n))
	}
	return addresses
}

// ClusterOf returns a cluster that has run. The ID of each voter is the number of its host.
func ClusterOf(start int64, version uint64, voters ...int) *report.Cluster {
	c := &report.Cluster{ID: fmt.Sprint("cluster-", start), Start: start, Version: version}
	for _, n := range voters {
		c.Members = append(c.Members, report.Member{ID: uint64(n), Address: Addr(n), Voting: true})
	}
	return c
}

// ProposedBy returns a cluster as its founder proposes it.
func ProposedBy(start int64, founder int) *report.Cluster {
	c := ClusterOf(start, 0, founder)
	c.Members[0].ID = report.FounderID
	return c
}

// VoterReport returns the report of host n, which has just been listed, and whose replica of c has no quorum.
func VoterReport(c *report.Cluster, n int) *report.Report {
	replica := &report.ReplicaState{ID: uint64(n), RaftState: report.RaftState{Voters: c.Voters()}}
	return &report.Report{Address: Addr(n), Groups: 1, ListedFor: 1, Cluster: c, Replica: replica}
}

// LeaderReport returns the report of host n, which leads the running cluster c.
func LeaderReport(c *report.Cluster, n int) *report.Report {
	r := VoterReport(c, n)
	r.Replica.Ready, r.Replica.Quorum, r.Replica.Leader = true, true, uint64(n)
	return r
}

// StreamFrom returns a stream at whose other end write runs.
func StreamFrom(t *testing.T, write func(*peer.Stream)) *peer.Stream {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	transport := peer.New(peer.Config{
		Self: peer.Identity{ElectionTimeout: time.Minute}, Listener: l, Logger: slog.New(slog.DiscardHandler),
		InstanceStream: func(s *peer.Stream) { write(s); <-t.Context().Done() },
	})
	t.Cleanup(func() { require.NoError(t, transport.Close()) })
	transport.Open()
	s, err := transport.DialInstance(t.Context(), l.Addr().String())
	require.NoError(t, err)
	return s
}
