//go:build unix

package upgradetest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// Three instances share a spread through an update and its rollback. In each direction, the last instance of the former
// version crashes before it is replaced. In the update, the new members then hold records of that death, which d59d7776 does
// not know. The rollback hands those keys to old members.
func TestSpreadThroughAnUpdateAndItsRollback(t *testing.T) {
	t.Parallel()
	s := newSharedSpread(t)
	s.cluster.start(t, d59d7776)
	id := s.cluster.awaitVoters(t)
	for _, r := range s.cluster {
		s.join(r)
	}
	testenv.Eventually(t, "each member has keys", func() bool {
		return !slices.ContainsFunc(s.cluster, func(r *replica) bool { return s.keysOf(r) == 0 })
	})
	s.awaitAllKeys()

	s.replaceAllButLast(current)
	s.crashLast(d59d7776)
	testenv.Eventually(t, "the old member sees a record", func() bool { return s.hasRecord(s.cluster[2]) })
	s.replace(2, current)

	s.replaceAllButLast(d59d7776)
	s.crashLast(current)
	s.replace(2, d59d7776)
	require.False(t, s.hasRecord(s.cluster[0]), "a record has outlasted the rollback")
	require.Equal(t, id, s.cluster.awaitVoters(t), "a new cluster was founded")
}

// A sharedSpread is a spread whose members are the instances of a cluster.
type sharedSpread struct {
	t       *testing.T
	call    protocol.Spread
	journal *os.File
	cluster cluster
	members []*process // all that have joined, by their number in the journal
}

func newSharedSpread(t *testing.T) *sharedSpread {
	journal, err := os.OpenFile(filepath.Join(t.TempDir(), "journal"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(t, err)
	t.Cleanup(func() { _ = journal.Close() })
	return &sharedSpread{t: t, journal: journal, cluster: newInstances(t, protocol.Replica{Groups: 2}),
		call: protocol.Spread{Prefix: "tenant/", Keys: names("k"), Journal: journal.Name()}}
}

func (s *sharedSpread) join(r *replica) {
	s.call.Process = len(s.members)
	s.members = append(s.members, r.process)
	r.must("JoinSpread", s.call)
}

// holders returns the holders of a key's record, or without a key the members, as an instance sees them.
func (s *sharedSpread) holders(r *replica, key string) []protocol.Hold {
	return ask[[]protocol.Hold](r.process, "Holders", s.call.Prefix+key+spread.LockSuffix)
}

func (s *sharedSpread) hasRecord(r *replica) bool {
	return slices.ContainsFunc(s.call.Keys, func(key string) bool { return len(s.holders(r, key)) > 0 })
}

// replaceAllButLast leaves the instance with the most keys, so that its crash matters.
func (s *sharedSpread) replaceAllButLast(version *release) {
	slices.SortFunc(s.cluster, func(a, b *replica) int { return s.keysOf(a) - s.keysOf(b) })
	s.replace(0, version)
	s.replace(1, version)
}

// replace is one step of a Deployment's rolling update.
func (s *sharedSpread) replace(i int, version *release) {
	old := s.cluster[i]
	successor := newReplica(s.t, old.Replica, old.ID+uint64(len(s.cluster)))
	append(cluster{successor}, s.cluster...).list(s.t)
	cluster{successor}.start(s.t, version)
	s.join(successor)
	testenv.Eventually(s.t, successor.name+" is a member", func() bool { return len(s.holders(old, "")) > len(s.cluster) })
	old.must("LeaveSpread", none)
	require.Zero(s.t, s.keysOf(old), "the keys of %s, which has left", old.name)
	old.shutdown()
	s.cluster[i] = successor
	s.cluster.list(s.t)
	s.awaitAllKeys()
}

// crashLast kills the last instance, and restarts it on its directory. That ends its sessions sooner than their TTL.
func (s *sharedSpread) crashLast(version *release) {
	s.cluster.awaitVoters(s.t)
	r := s.cluster[2]
	require.Positive(s.t, s.keysOf(r))
	r.kill()
	killed := protocol.Event{Kind: protocol.Killed, Process: slices.Index(s.members, r.process)}
	require.NoError(s.t, json.NewEncoder(s.journal).Encode(killed))
	cluster{r}.start(s.t, version)
	s.join(r)
	s.awaitAllKeys()
}

func (s *sharedSpread) awaitAllKeys() {
	testenv.Eventually(s.t, "all keys run", func() bool { return len(s.audit()) == len(s.call.Keys) })
}

func (s *sharedSpread) keysOf(r *replica) (keys int) {
	for _, start := range s.audit() {
		if s.members[start.Process] == r.process {
			keys++
		}
	}
	return keys
}

// audit checks that no key has run twice at once so far, and that its tokens have grown. It returns the start of each key
// that runs.
func (s *sharedSpread) audit() (running map[string]protocol.Event) {
	text, err := os.ReadFile(s.journal.Name())
	require.NoError(s.t, err)
	running, latest := make(map[string]protocol.Event), make(map[string]protocol.Event)
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) { // a member may be writing the rest
		var e protocol.Event
		require.NoError(s.t, json.Unmarshal(line, &e))
		switch e.Kind {
		case protocol.Started:
			step := fmt.Sprintf("%s has started on %s after %s", e.Key, s.members[e.Process].name, s.members[latest[e.Key].Process].name)
			require.NotContains(s.t, running, e.Key, step)
			require.Greater(s.t, e.Token, latest[e.Key].Token, step)
			running[e.Key], latest[e.Key] = e, e
		case protocol.Ended:
			delete(running, e.Key)
		case protocol.Killed:
			maps.DeleteFunc(running, func(_ string, start protocol.Event) bool { return start.Process == e.Process })
		}
	}
	return running
}
