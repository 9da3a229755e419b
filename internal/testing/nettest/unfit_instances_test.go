package nettest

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
)

// addWithFullDisk starts an instance whose replicas fail, and returns the count of its attempts.
func (d *deployment) addWithFullDisk() (in *instance, attempts *atomic.Int32) {
	attempts = new(atomic.Int32)
	d.configure = func(o *quorumlock.Options) {
		probe.SetOpener(o, func(engine.Config, []raft.StateMachine, raft.Events) (raft.Host, raft.Identity, error) {
			attempts.Add(1)
			return nil, raft.Identity{}, errors.New("no space left on device")
		})
	}
	defer func() { d.configure = nil }()
	return d.add(1)[0], attempts
}

func TestAnotherFoundsIfTheLowestAddressCannotHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		broken, _ := d.addWithFullDisk()
		require.NoError(t, d.add(3)[0].Ready(within(t, 2*foundingTime)))
		broken.hold("name")
		require.Contains(t, strings.Join(broken.Status().Warnings, "\n"), "no space left on device")
	})
}

// Each invitation uses up a replica ID.
func TestInstanceThatCannotHostIsInvitedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(2)
		requireHeld := d.instances[0].holdBoth()
		_, attempts := d.addWithFullDisk()
		time.Sleep(2 * time.Minute)
		requireHeld()
		require.EqualValues(t, 5, attempts.Load())
	})
}

func TestRollbackToALowerFeatureLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(2)
		newer, old := d.except(), d.instances[0].Status().ClusterID
		token := newer[0].hold("name").Token()
		d.configure = func(o *quorumlock.Options) { probe.Tune(o, wire.Version-1, 0) }
		for _, in := range newer {
			older := d.add(1)[0]
			require.NoError(t, older.Ready(within(t, 5*time.Second)))
			require.Contains(t, strings.Join(older.Status().Warnings, "\n"), "cannot host a replica: its release supports feature level")
			d.stop(in)
		}
		d.awaitNewCluster(old, 30*time.Second)
		require.Greater(t, d.instances[0].hold("name").Token(), token)
	})
}

func TestMalformedMessagesHarmNoInstance(t *testing.T) {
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
				d := newDeployment(t, newNetwork()).up(3)
				host := d.net.NewHost("")
				listener, err := host.Listen(":7000")
				require.NoError(t, err)
				transport := peer.New(peer.Config{Self: peer.Identity{Cluster: "quorumlock", ElectionTimeout: -1}, Listener: listener,
					Network: peer.Network{Dial: host.Dial, Lookup: host.Lookup}, Logger: slog.New(slog.DiscardHandler)})
				defer transport.Close()
				transport.Open()
				for _, in := range d.instances {
					s, err := transport.DialInstance(within(t, time.Minute), in.address)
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
				d.awaitHealthy(2 * time.Minute)
			})
		})
	}
}
