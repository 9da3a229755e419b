package join

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

func TestLostQuorum(t *testing.T) {
	replica := func(id uint64, voters ...uint64) probeResult {
		return probeResult{address: fmt.Sprint("host:", id), QueryResponse: peer.QueryResponse{Replica: id, Voters: voters, Dir: fmt.Sprint("/", id)}}
	}
	empty, silent, inContact := probeResult{}, probeResult{err: io.EOF}, replica(2, 1, 2, 3)
	inContact.HasQuorum = true
	second := &raft.LostQuorum{Address: "host:2", Dir: "/2"}
	for name, tt := range map[string]struct {
		others []probeResult
		want   *raft.LostQuorum
	}{
		"no replica":                  {[]probeResult{empty, silent}, &raft.LostQuorum{}},
		"one of three":                {[]probeResult{replica(2, 1, 2, 3), empty}, second},
		"two of three":                {[]probeResult{replica(2, 1, 2, 3), replica(3, 1, 2, 3)}, nil},
		"two of four":                 {[]probeResult{replica(3, 1, 2, 3, 4), replica(2, 1, 2, 3, 4), silent}, second},
		"a voter and a newcomer":      {[]probeResult{replica(2, 1, 2, 3), replica(7)}, second},
		"one reaches a quorum":        {[]probeResult{inContact, silent}, nil},
		"one knows newer voters":      {[]probeResult{replica(2, 1, 2, 3), replica(4, 2, 3, 4)}, nil},
		"older release, two of three": {[]probeResult{replica(3), replica(2)}, nil},
		"older release, two of four":  {[]probeResult{replica(3), replica(2), empty}, second},
	} {
		require.Equal(t, tt.want, lostQuorum(tt.others, 1+len(tt.others)), name)
	}
}

func TestVerifyRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := listeningJoiners(t)
		member, disk := all[0].cfg.Prober, all[1].dir.Discovery().DiskID
		got, err := member.VerifyRequest(&peer.JoinRequest{Address: "b:1", DiskID: disk})
		require.NoError(t, err)
		require.Equal(t, raft.JoinRequest{Address: "b:1", DiskID: disk, Level: 7}, got)

		require.NoError(t, all[2].Close())
		member.Groups = 2
		for want, request := range map[string]*peer.JoinRequest{
			"not among its Peers":      {Address: "d:1", DiskID: disk},
			"cannot reach c:1":         {Address: "c:1", DiskID: disk},
			"another process answers":  {Address: "b:1", DiskID: peer.DiskID{1}},
			"the cluster has 2 groups": {Address: "b:1", DiskID: disk},
		} {
			_, err := member.VerifyRequest(request)
			require.ErrorContains(t, err, want)
		}
	})
}
