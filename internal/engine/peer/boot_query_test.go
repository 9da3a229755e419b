package peer

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// patiently dials without the short deadline of a question: whoever is asked here answers, though a busy machine may be slow.
func patiently(_ context.Context, addr string) (net.Conn, error) { return net.Dial("tcp", addr) }

// besideRefused expects that a copy is refused since its original runs, whoever dials, and
// that this leaves nothing on record.
func besideRefused(t *testing.T, by, beside *node) {
	t.Helper()
	before, err := os.ReadFile(by.book.path)
	require.NoError(t, err)
	var r *Rejection
	_, err = beside.dial(t, by.cfg.Self.Replica, by)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongOrStaleDisk, r.Code)
	require.ErrorContains(t, err, "whose original runs")
	require.Equal(t, r, receive(t, beside.refused))
	_, err = by.dial(t, 1, beside)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongOrStaleDisk, receive(t, beside.refused).Code)
	after, err := os.ReadFile(by.book.path)
	require.NoError(t, err)
	require.Equal(t, string(before), string(after))
}

// A copy that was taken within the present start names that start. It is refused as long as
// the original answers: by a peer that the original is connected to, whichever way; by one
// that met it and has no connection; and by one that knows of it by another alone.
func TestCopyBesideTheOriginal(t *testing.T) {
	ca := newCA(t, "ca")
	told := make(map[uint64]string)
	for id := range uint64(6) {
		told[id] = "127.0.0.1:0"
	}
	for name, certificates := range map[string]func() *Certificates{
		"plain": func() *Certificates { return nil },
		"TLS":   func() *Certificates { return holding(t, ca, testca.Hosts("127.0.0.1"), ca) },
	} {
		t.Run(name, func(t *testing.T) {
			begin := func(id Identity) *node {
				return setup{id: id, tls: certificates(), told: told, dial: patiently}.start(t)
			}
			hears, calls, met, told := begin(Identity{Replica: 2}), begin(Identity{Replica: 3}), begin(Identity{Replica: 4}), begin(Identity{Replica: 5})
			original := begin(born(11, 22))
			from, err := original.dial(t, 2, hears)
			require.NoError(t, err)
			to, err := calls.dial(t, 1, original)
			require.NoError(t, err)
			once, err := original.dial(t, 4, met)
			require.NoError(t, err)
			once.Close()
			_, err = told.dial(t, 4, met)
			require.NoError(t, err)
			peers := []*node{hears, calls, met, told}
			lives := []uint64{11, 22}
			for start := range uint64(3) {
				lives = append(lives, 100+start)
				beside := begin(born(lives...))
				for _, p := range peers {
					besideRefused(t, p, beside)
				}
				require.NoError(t, from.Send(kindTest, []byte("here")))
				require.Equal(t, "1:here", receive(t, hears.got))
				require.NoError(t, to.Send(kindTest, []byte("there")))
				require.Equal(t, "3:there", receive(t, original.got))
				require.NoError(t, beside.Close())
			}
			for _, p := range peers {
				_, err := original.dial(t, p.cfg.Self.Replica, p)
				require.NoError(t, err)
			}
			require.Empty(t, original.refused)

			require.NoError(t, original.Close())
			next := begin(born(append(lives, 200)...))
			for _, p := range peers {
				_, err := next.dial(t, p.cfg.Self.Replica, p)
				require.NoError(t, err, "nothing tells it from a restart")
			}
		})
	}
}

// A copy that was taken before the present start of the original greets a peer that has not yet
// met that start: both come after what the peer has on record. The peer lets none in beside the
// other, and so does the original no harm; once another tells it more, it knows the copy.
func TestOlderCopyBesideTheOriginal(t *testing.T) {
	saw, missed := setup{id: Identity{Replica: 2}}.start(t), setup{id: Identity{Replica: 3}, dial: patiently}.start(t)
	first := setup{id: born(11)}.start(t)
	_, err := first.dial(t, 3, missed)
	require.NoError(t, err)
	require.NoError(t, first.Close())
	original := setup{id: born(11, 22), listen: first.addr}.start(t)
	_, err = original.dial(t, 2, saw)
	require.NoError(t, err)

	beside := setup{id: born(11, 91, 92)}.start(t)
	for _, dial := range []func() (*Conn, error){
		func() (*Conn, error) { return beside.dial(t, 3, missed) },
		func() (*Conn, error) { return missed.dial(t, 1, beside) },
	} {
		var r *Rejection
		_, err = dial()
		require.ErrorAs(t, err, &r)
		require.Equal(t, CodeUnverifiableDisk, r.Code, "it may be the original")
		require.ErrorContains(t, err, "two processes run as replica 1")
		require.Equal(t, CodeUnverifiableDisk, receive(t, beside.refused).Code)
	}
	_, err = missed.dial(t, 2, saw)
	require.NoError(t, err)
	// The same copy on a new transport, which no earlier refusal can still reach.
	require.NoError(t, beside.Close())
	copyRefused(t, missed, setup{id: born(11, 91, 92)}.start(t))
	for _, p := range []*node{saw, missed} {
		_, err = original.dial(t, p.cfg.Self.Replica, p)
		require.NoError(t, err)
	}
	require.Empty(t, original.refused)
}

// A peer that refuses the answer of an original, since a copy runs where the original was, has the
// original's start on record once the copy is gone, although the engine gives them nothing to say.
func TestOriginalIsMetAfterItsCopy(t *testing.T) {
	missed := setup{id: Identity{Replica: 2}, dial: patiently}.start(t)
	first := setup{id: born(11)}.start(t)
	_, err := first.dial(t, 2, missed)
	require.NoError(t, err)
	require.NoError(t, first.Close())
	beside := setup{id: born(11, 91), listen: first.addr}.start(t)
	original := setup{id: born(11, 22)}.start(t)
	var r *Rejection
	_, err = missed.dial(t, 1, original)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeUnverifiableDisk, r.Code)
	original.Announce([]uint64{1, 2}, route{2: missed.addr})
	require.Equal(t, CodeUnverifiableDisk, receive(t, original.refused).Code, "as long as the copy runs")
	require.NoError(t, beside.Close())
	require.Eventually(t, func() bool {
		missed.book.mu.Lock()
		defer missed.book.mu.Unlock()
		return missed.book.records[1].boot() == original.cfg.Self.boot()
	}, enough, time.Millisecond)
}

// Who is started anew where it was is asked itself, once, and nobody waits.
func TestRestartIsAskedOnce(t *testing.T) {
	asked := make(chan string, 10)
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		asked <- addr
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	peer := setup{id: Identity{Replica: 2, ElectionTimeout: 2 * enough}, dial: dial}.start(t)
	first := setup{id: born(11)}.start(t)
	_, err := first.dial(t, 2, peer)
	require.NoError(t, err)
	require.Empty(t, asked, "nothing was known of it")
	require.NoError(t, first.Close())
	second := setup{id: born(11, 22), listen: first.addr}.start(t)
	for range 3 {
		_, err = second.dial(t, 2, peer)
		require.NoError(t, err)
	}
	require.Equal(t, first.addr, receive(t, asked))
	require.Empty(t, asked)
	copyRefused(t, peer, setup{id: born(11, 33)}.start(t))
	require.Len(t, asked, 1, "to the copy itself: an old one is refused without a question")
}

// A version that does not know the question ends the connection, and is judged as it was; a
// process that listens and says nothing is waited for within the time of the greeting.
func TestFormerThatDoesNotAnswer(t *testing.T) {
	for name, serve := range map[string]func(net.Conn){
		"a former version": func(c net.Conn) { _, _, _ = readFrame(c, maxHandshakeFrame, new([]byte)); _ = c.Close() },
		"silence":          func(c net.Conn) { _, _ = c.Read(make([]byte, 1000)); _, _ = c.Read(make([]byte, 1)); _ = c.Close() },
		"another storage":  answering(func(i *Identity) { i.DiskID = DiskID{99} }),
		"another branch":   answering(func(i *Identity) { i.Incarnation, i.History = 23, born(11, 23).History }),
		"what comes":       answering(func(i *Identity) { i.Epoch, i.Incarnation, i.History = 3, 33, born(11, 22, 33).History }),
		"another cluster":  answering(func(i *Identity) { i.Cluster = "other" }),
		"another replica":  answering(func(i *Identity) { i.Replica = 7 }),
	} {
		t.Run(name, func(t *testing.T) {
			if name == "silence" && testenv.Short(t) {
				t.Skip("waits out half of a greeting's time")
			}
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			served := make(chan struct{})
			go func() {
				defer close(served)
				if c, err := l.Accept(); err == nil {
					serve(c)
				}
			}()
			store, err := CreateStore(filepath.Join(t.TempDir(), "peers.json"))
			require.NoError(t, err)
			peer := setup{id: Identity{Replica: 2}, book: store, dial: patiently}.start(t)
			first := setup{id: born(11, 22)}.start(t)
			_, err = first.dial(t, 2, peer)
			require.NoError(t, err)
			require.NoError(t, first.Close())
			require.NoError(t, store.OverrideAddress(t.Context(), 1, l.Addr().String(), time.Now()))
			_, err = setup{id: born(11, 22, 33)}.start(t).dial(t, 2, peer)
			require.NoError(t, err)
			receive(t, served)
			require.NoError(t, l.Close())
		})
	}
}

// answering serves one question as the start that change makes of the former one.
func answering(change func(*Identity)) func(net.Conn) {
	i := born(11, 22)
	i.Cluster, i.DiskID = "test", DiskID{1}
	change(&i)
	t := &Transport{cfg: Config{Self: i}}
	return func(c net.Conn) {
		if _, request, err := readFrame(c, maxHandshakeFrame, new([]byte)); err == nil {
			_ = t.handleBootQuery(c, request)
		}
		_ = c.Close()
	}
}
