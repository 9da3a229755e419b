package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// The responses of a re-created cluster are no votes for a stranger with the same name.
func TestOnlyTheClusterAtMostAddressesReplacesALostOne(t *testing.T) {
	welcome := func(id string) *protocol.Welcome {
		return &protocol.Welcome{Cluster: "quorumlock", ClusterID: id, Foreign: true, WouldAccept: true, RejectReason: "foreign"}
	}
	recreated, stranger := welcome("02"), welcome("03")
	addresses := []*protocol.Welcome{recreated, stranger, recreated, recreated, stranger, recreated, recreated}
	tracker := newClusterTracker(link.Route{Addresses: func() int { return len(addresses) }}, nil)
	tracker.bind(protocol.ClusterRef{Name: "quorumlock", ID: "01"}, nil)
	for i := range tracker.attemptWindow() {
		tracker.startAttempt(0)
		tracker.recordAttempt(clusterOf(addresses[i%len(addresses)]), false)
	}
	require.False(t, tracker.replacedBy(stranger))
	require.True(t, tracker.replacedBy(recreated))
}
