package discovery_test

import (
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	engine "github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// addWithFullDisk starts an instance whose replicas fail, and returns the count of its attempts.
func addWithFullDisk(d *testcluster.Cluster) (in *testcluster.Node, attempts *atomic.Int32) {
	attempts = new(atomic.Int32)
	d.Configure = func(o *quorumlock.Options) {
		probe.SetOpener(o, func(engine.Config, []raft.StateMachine, raft.Events) (raft.Host, raft.Identity, error) {
			attempts.Add(1)
			return nil, raft.Identity{}, errors.New("no space left on device")
		})
	}
	defer func() { d.Configure = nil }()
	return d.Add(1)[0], attempts
}

func TestAnotherFoundsIfTheLowestAddressCannotHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		broken, _ := addWithFullDisk(d)
		require.NoError(t, d.Add(3)[0].Ready(testenv.Within(t, 2*foundingTime)))
		broken.Hold("name")
		require.Contains(t, strings.Join(broken.Status().Warnings, "\n"), "no space left on device")
	})
}

// Each invitation uses up a replica ID.
func TestInstanceThatCannotHostIsInvitedRarely(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		requireHeld := holdBoth(d.Running()[0])
		_, attempts := addWithFullDisk(d)
		time.Sleep(2 * time.Minute)
		requireHeld()
		require.EqualValues(t, 5, attempts.Load())
	})
}

func TestRollbackToALowerFeatureLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const floor = wire.Version - 1 // as it will be once there is a level above today's floor
		d := testcluster.New(t, testcluster.Discover(2))
		d.Configure = func(o *quorumlock.Options) { probe.Imitate(o, floor, wire.Version) }
		d.Up()
		newer, old := d.Except(), d.Running()[0].Status().ClusterID
		token := newer[0].Hold("name").Token()
		d.Configure = func(o *quorumlock.Options) { probe.Imitate(o, floor, floor) }
		for _, in := range newer {
			older := d.Add(1)[0]
			require.NoError(t, older.Ready(testenv.Within(t, 5*time.Second)))
			require.Contains(t, strings.Join(older.Status().Warnings, "\n"), "cannot host a replica. Next step: Upgrade it. Details: its release supports feature level")
			d.Terminate(in)
		}
		awaitNewCluster(d, old, 30*time.Second)
		require.Greater(t, d.Running()[0].Hold("name").Token(), token)
	})
}

func TestMalformedMessagesHarmNoInstance(t *testing.T) {
	testenv.SkipSlow(t)
	const head = `"instance":"x","address":"198.18.9.9:7000"`
	for name, text := range map[string]string{
		"no cluster":    `{"report":{` + head + `,"replica":{"id":1,"quorum":true,"ready":true},"sightings":{"1":{}}},"lists_you":true}`,
		"no proposal":   `{"report":{` + head + `},"proposal":{}}`,
		"no invitation": `{"report":{` + head + `},"invitation":{}}`,
		"retire":        `{"report":{` + head + `},"retire":1}`,
		"promote":       `{"report":{` + head + `},"promote":1}`,
		"summary":       `{"report":{` + head + `,"cluster":{"id":"ID"},"replica":{"id":9,"quorum":true,"summary":{"groups":[{},{},{}]}}}}`,
		"empty members": `{"report":{` + head + `,"cluster":{"id":"ID","version":1000000}}}`,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(3)).Up()
				host := d.Net.NewHost("")
				listener, err := host.Listen(":7000")
				require.NoError(t, err)
				transport := peer.New(peer.Config{Self: peer.Identity{Cluster: "quorumlock", ElectionTimeout: -1}, Listener: listener,
					Network: peer.Network{Dial: host.Dial, Lookup: host.Lookup}, Logger: slog.New(slog.DiscardHandler)})
				defer transport.Close()
				transport.Open()
				for _, in := range d.Running() {
					s, err := transport.DialInstance(testenv.Within(t, time.Minute), in.Address)
					require.NoError(t, err)
					require.NoError(t, s.Send([]byte(`{"report":{}}`)))
					frame, err := s.Receive()
					require.NoError(t, err)
					var m struct {
						Report struct{ Cluster struct{ ID string } }
					}
					require.NoError(t, json.Unmarshal(frame, &m))
					require.NoError(t, s.Send([]byte(strings.ReplaceAll(text, `"ID"`, `"`+m.Report.Cluster.ID+`"`))))
					_, _ = s.Receive()
					s.Close()
					in.Status()
				}
				time.Sleep(5 * time.Second)
				d.AwaitHealthy(2 * time.Minute)
			})
		})
	}
}
