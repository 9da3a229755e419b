package quorumlock

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPeersAreChecked(t *testing.T) {
	for want, change := range map[string]func(*Options){
		"Peers and ReplicaID are both set": func(o *Options) { o.ReplicaID = 1 },
		"Peers and Members are both set":   func(o *Options) { o.Members = map[uint64]string{1: o.Address} },
		"Peers and NonVoting are both set": func(o *Options) { o.NonVoting = true },
		"Peers and Contacts are both set":  func(o *Options) { o.Contacts = map[uint64]string{2: "127.0.0.1:2"} },
		"Peers has 6 addresses: must be at most 5": func(o *Options) {
			o.Peers = append(o.Peers, "127.0.0.1:4", "127.0.0.1:5", "127.0.0.1:6")
		},
		`Peers[1] "127.0.0.1": must be host:port`:    func(o *Options) { o.Peers[1] = "127.0.0.1" },
		"Peers[0] and Peers[2] are the same address": func(o *Options) { o.Peers[2] = "LOCALHOST:1" },
		`Address "127.0.0.1:9" is not among Peers`:   func(o *Options) { o.Address = "127.0.0.1:9" },
	} {
		o := Options{Address: "127.0.0.1:1", Peers: []string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"}, Dir: filepath.Join(t.TempDir(), "new")}
		_, err := o.complete()
		require.NoError(t, err)
		change(&o)
		_, err = o.complete()
		require.ErrorIs(t, err, ErrOptions)
		require.ErrorContains(t, err, want)
		_, err = os.Stat(o.Dir)
		require.ErrorIs(t, err, os.ErrNotExist)
	}
}
