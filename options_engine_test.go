package quorumlock

import (
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/node"
)

// The replica gets all that its Config has, and what Options has under the same name as it is
// there.
func TestConfigIsComplete(t *testing.T) {
	o := Options{
		ReplicaID: 3, Address: "a", Listen: "b", Members: map[uint64]string{3: "a"}, Join: true, Contacts: map[uint64]string{4: "c"},
		Zone: "d", NonVoting: true, StaysListed: true, Restore: "e", Dir: "f", Host: "g", Cluster: "h", Groups: 5, ElectionTimeout: time.Second,
		Logger: slog.New(slog.DiscardHandler), OnFatal: func(error) {}, auth: peer.Auth{AllowPlaintext: true},
		Peers: []string{"a"}, overrides: node.Overrides{MaxLevel: 6, SnapshotEntries: 7, Platform: replica.Platform{SegmentSize: 8}},
	}
	cfg, options := reflect.ValueOf(o.replicaConfig()), reflect.ValueOf(o)
	for i := range cfg.NumField() {
		name := cfg.Type().Field(i).Name
		if name == "BackupChecksum" || name == "RestoreErr" || name == "OnListen" { // internal/node sets them
			continue
		}
		if name == "DiskID" || name == "RememberedIDs" || name == "Schedule" { // internal/discovery sets them
			continue
		}
		require.False(t, cfg.Field(i).IsZero(), name)
		if own := options.FieldByName(name); own.IsValid() && own.Kind() != reflect.Func {
			require.Equal(t, own.Interface(), cfg.Field(i).Interface(), name)
		}
	}
}
