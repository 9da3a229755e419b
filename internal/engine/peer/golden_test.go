package peer

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Other releases read and write these documents, so their keys must not follow the names of the Go fields.
func TestJSONKeysAreStable(t *testing.T) {
	const id = `"01000000000000000000000000000000"`
	requireJSON(t, `{"epoch":1,"life":2}`, Boot{Epoch: 1, Incarnation: 2})
	requireJSON(t, `{"applicant":{"address":"a:1","storage":`+id+`}}`,
		Query{JoinRequest: &JoinRequest{Address: "a:1", DiskID: DiskID{1}}})
	requireJSON(t, `{"cluster":"c","address":"a:1","storage":`+id+`,"groups":2,"level":3,"peers":["b:1"],`+
		`"backup":"b","confirmed":"f1","seen":"f2","heard":true,"join":true,`+
		`"replica":4,"founding":"f3","waits":true,"unmet":true,"dir":"d","admits":true,"voters":[5],`+
		`"quorum":true,"ready":true,"leads":true,"admission":{"replica":6,"replaces":[7],"spent":true,"why":"w"}}`,
		QueryResponse{
			Cluster: "c", Address: "a:1", DiskID: DiskID{1}, Groups: 2, Level: 3, Peers: []string{"b:1"},
			Backup: "b", ConfirmedBootstrap: "f1", ProposedBootstrap: "f2", SawCluster: true, JoinOnly: true,
			Replica: 4, BootstrapID: "f3", AwaitsBootstrap: true, NoKnownPeers: true, Dir: "d", AcceptsJoins: true, Voters: []uint64{5},
			HasQuorum: true, Ready: true, IsLeader: true,
			JoinResponse: &raft.JoinResponse{Replica: 6, Replaces: []uint64{7}, DiskIDUsed: true, Reason: "w"},
		})
	requireJSON(t, `{"format":1,"peers":[{"replica":2,"storage":"s","epoch":3,"life":4,"address":"a:1","zone":"z",`+
		`"no_vote":true,"said":5,"at":6,"told":[{"epoch":7,"life":8}]}],"removed":[9],"pairs":[{"replica":10,"storage":"p"}]}`,
		storeFile{
			Format: storeFormat,
			Peers: []peerRecord{{
				Replica: 2, DiskID: "s", Epoch: 3, Incarnation: 4, Address: "a:1", Zone: "z",
				NoVote: true, AdvertisedEpoch: 5, AddressVersion: 6, GossipedBoots: []Boot{{Epoch: 7, Incarnation: 8}},
			}},
			Removed:  []uint64{9},
			Bindings: []bindingRecord{{Replica: 10, DiskID: "p"}},
		})
}

// requireJSON checks that value encodes to exactly golden, and that golden decodes to value.
func requireJSON[T any](t *testing.T, golden string, value T) {
	t.Helper()
	encoded, err := json.Marshal(value)
	require.NoError(t, err)
	require.Equal(t, golden, string(encoded))
	var decoded T
	require.NoError(t, json.Unmarshal([]byte(golden), &decoded))
	require.Equal(t, value, decoded)
}
