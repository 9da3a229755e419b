package peer

import (
	"io/fs"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func newTestBook(t *testing.T) *Store {
	t.Helper()
	b, err := CreateStore(filepath.Join(t.TempDir(), "peers.json"))
	require.NoError(t, err)
	return b
}

func greeting(replica uint64, diskID byte, address string) *hello {
	return &hello{Identity: Identity{Replica: replica, DiskID: DiskID{diskID}, Epoch: 3, Incarnation: 4, Address: address}}
}

// What the log says of an id stands above what was seen, and is there after a restart.
func TestPairOverrules(t *testing.T) {
	b := newTestBook(t)
	_, _, _, err := b.admit(t.Context(), 1, greeting(5, 0xb, "b:1"))
	require.NoError(t, err)
	superseded, err := b.Bind(1, map[uint64]DiskID{5: {0xa}, 6: {0xc}})
	require.NoError(t, err)
	require.Equal(t, map[uint64]string{5: "b:1"}, superseded)
	again, err := OpenStore(b.path)
	require.NoError(t, err)
	for _, b := range []*Store{b, again} {
		require.Empty(t, b.Address(5), "that was where the other one is")
		require.Empty(t, b.SeenDisks())
		require.True(t, b.AllowsDisk(5, DiskID{0xa}))
		require.False(t, b.AllowsDisk(5, DiskID{0xb}))
		require.True(t, b.AllowsDisk(7, DiskID{0xb}))
		for _, id := range []uint64{5, 6} { // 6 was never met
			_, _, _, err = b.admit(t.Context(), 1, greeting(id, 0xb, "b:1"))
			var rejection *Rejection
			require.ErrorAs(t, err, &rejection)
			require.Equal(t, CodeWrongOrStaleDisk, rejection.Code)
			require.ErrorContains(t, err, DiskID{0xb}.String())
			require.ErrorContains(t, err, b.Bindings()[id].String())
		}
		_, _, _, err = b.admit(t.Context(), 1, greeting(5, 0xa, "a:1"))
		require.NoError(t, err)
		require.Equal(t, map[uint64]DiskID{5: {0xa}}, b.SeenDisks())
	}
	_, err = b.Bind(1, map[uint64]DiskID{5: {0xb}, 8: {8}})
	require.ErrorIs(t, err, ErrBindingConflict)
	require.True(t, b.AllowsDisk(5, DiskID{0xa}))
	require.Len(t, b.Bindings(), 2, "nothing of it was taken")
}

// A pair that says no more than the record does need not wait for a file: the record refuses
// others too. Any other must be on disk before it counts.
func TestPairThatCannotBeWritten(t *testing.T) {
	b := newTestBook(t)
	_, _, _, err := b.admit(t.Context(), 1, greeting(5, 0xa, "a:1"))
	require.NoError(t, err)
	path := b.path
	b.path = filepath.Join(t.TempDir(), "gone", "peers.json")
	_, err = b.Bind(1, map[uint64]DiskID{5: {0xa}, 1: {1}})
	require.NoError(t, err)
	require.False(t, b.AllowsDisk(5, DiskID{0xb}))
	for _, bindings := range []map[uint64]DiskID{{6: {0xc}}, {5: {0xa}, 6: {0xc}}} {
		_, err = b.Bind(1, bindings)
		require.ErrorIs(t, err, fs.ErrNotExist)
		require.True(t, b.AllowsDisk(6, DiskID{0xd}), "it does not count")
	}
	before, err := OpenStore(path)
	require.NoError(t, err)
	_, _, _, err = before.admit(t.Context(), 1, greeting(5, 0xb, "b:1"))
	require.Error(t, err, "the record")
	b.path = path
	_, err = b.Bind(1, map[uint64]DiskID{6: {0xc}})
	require.NoError(t, err)
	again, err := OpenStore(path)
	require.NoError(t, err)
	require.Equal(t, b.Bindings(), again.Bindings(), "all of them, with the next that is written")
	require.Len(t, again.Bindings(), 3)
}

// A pair is heard of in greetings, and what the other knows of another storage is not.
func TestPairByHearsay(t *testing.T) {
	one, two := newTestBook(t), newTestBook(t)
	_, err := two.Bind(1, map[uint64]DiskID{5: {0xa}, 2: {2}})
	require.NoError(t, err)
	_, _, _, err = two.admit(t.Context(), 2, greeting(5, 0xa, "a:1"))
	require.NoError(t, err)
	b := greeting(5, 0xb, "b:1")
	b.Epoch = 9
	_, _, _, err = one.admit(t.Context(), 1, b)
	require.NoError(t, err)

	from := func(store *Store, replica uint64) *hello {
		h := greeting(replica, byte(replica), "x:1")
		store.fillHello(h, func(uint64) time.Duration { return -1 })
		decoded, _, err := decodeHello(h.encode())
		require.NoError(t, err)
		return &decoded
	}
	_, superseded, conflicts, err := two.admit(t.Context(), 2, from(one, 1))
	require.NoError(t, err)
	require.Empty(t, superseded)
	require.Empty(t, conflicts, "the log has decided")
	require.Equal(t, "a:1", two.Address(5), "not where B is, though B has had more starts")
	_, superseded, conflicts, err = one.admit(t.Context(), 1, from(two, 2))
	require.NoError(t, err)
	require.Equal(t, map[uint64]string{5: "b:1"}, superseded)
	require.Empty(t, conflicts)
	require.Equal(t, two.Bindings(), one.Bindings())
	require.Equal(t, "a:1", one.Address(5))

	// Another log says something else: there are two clusters.
	three := newTestBook(t)
	_, err = three.Bind(1, map[uint64]DiskID{5: {0xb}})
	require.NoError(t, err)
	_, _, _, err = one.admit(t.Context(), 1, from(three, 3))
	var rejection *Rejection
	require.ErrorAs(t, err, &rejection)
	require.Equal(t, CodeBootstrapMismatch, rejection.Code)
}

// Two storages under an id that the log does not name yet are noticed on both sides when those
// who have seen them greet each other, and the two go on to talk with each other.
func TestContradictoryGreetings(t *testing.T) {
	one, two := newTestBook(t), newTestBook(t)
	_, _, _, err := one.admit(t.Context(), 1, greeting(5, 0xb, "b:1"))
	require.NoError(t, err)
	_, _, _, err = two.admit(t.Context(), 2, greeting(5, 0xa, "a:1"))
	require.NoError(t, err)
	h1, h2 := greeting(1, 1, "one:1"), greeting(2, 2, "two:1")
	one.fillHello(h1, func(uint64) time.Duration { return -1 })
	two.fillHello(h2, func(uint64) time.Duration { return -1 })
	_, _, d1, err := one.admit(t.Context(), 1, h2)
	require.NoError(t, err)
	_, _, d2, err := two.admit(t.Context(), 2, h1)
	require.NoError(t, err)
	require.Equal(t, []diskConflict{{5, DiskID{0xb}, 2, DiskID{0xa}}}, d1)
	require.Equal(t, []diskConflict{{5, DiskID{0xa}, 1, DiskID{0xb}}}, d2)
	for _, b := range []*Store{one, two} {
		require.True(t, b.HasConflict(5))
		require.ErrorContains(t, b.Conflicts()[5], DiskID{0xa}.String())
		require.ErrorContains(t, b.Conflicts()[5], DiskID{0xb}.String())
		require.ErrorContains(t, b.Conflicts()[5], "RemoveReplica(ctx, 5)")
	}
	_, err = one.Bind(1, map[uint64]DiskID{5: {0xa}})
	require.NoError(t, err)
	require.False(t, one.HasConflict(5), "the log decides")
	require.NoError(t, two.Remove(5))
	require.False(t, two.HasConflict(5), "nobody is under that id any more")
}

// A process that learned that its id belongs to another storage may greet once more before it
// ends. Its greeting disowns itself, and must not stand in the way of the rightful one.
func TestDisownedByItsOwnGreeting(t *testing.T) {
	b, err := CreateStore(filepath.Join(t.TempDir(), "peers.json"))
	require.NoError(t, err)
	wrong := greeting(5, 0xb, "b:1")
	wrong.addBinding(5, DiskID{0xa})
	var rejection *Rejection
	_, _, _, err = b.admit(t.Context(), 1, wrong)
	require.ErrorAs(t, err, &rejection)
	require.Equal(t, CodeWrongOrStaleDisk, rejection.Code)
	_, _, _, err = b.admit(t.Context(), 1, greeting(5, 0xa, "a:1"))
	require.NoError(t, err, "the storage that the log names is isolated")
}
