package peer

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A treeStart is a start of replica 1 as it truly was: after which other one that peers may have
// seen of this directory, or of what that was copied from. A copy that was taken before a start
// was shown has promised nothing of what that start promised.
type treeStart struct {
	Boot
	parent *treeStart
}

// after tells whether s came after the start a, or is it.
func (s *treeStart) after(a Boot) bool {
	for ; s != nil; s = s.parent {
		if s.Boot == a {
			return true
		}
	}
	return false
}

// A treeDirectory is a directory of replica 1, or a copy of it. What its list says is kept as
// the file of it does: a start that was not shown leaves it when the next begins.
type treeDirectory struct {
	lineage BootHistory
	shown   bool
	latest  *treeStart
}

func (d *treeDirectory) start(life uint64) {
	past := d.lineage
	if n := len(past.Boots); n > 0 && !d.shown {
		past.Boots = past.Boots[: n-1 : n-1]
	}
	next := &treeStart{Boot: Boot{1, life}, parent: d.latest}
	if d.latest != nil {
		next.Epoch = d.latest.Epoch + 1
		if !d.shown {
			next.parent = d.latest.parent
		}
	}
	d.latest = next
	d.lineage, d.shown = past.Next(d.latest.Boot), false
}

// A treePeer has a Book, and what it must have learned from whom it accepted and heard.
type treePeer struct {
	id    uint64
	path  string
	book  *Store
	seen  Boot   // that it accepted last
	heard []Boot // from others since then
}

// Whatever is started, copied, put back, told and restarted in whatever order: a peer accepts a
// greeting if it comes after all that the peer knows of, and never if it does not come after
// what the peer has seen itself or was told latest.
func TestLineagesAtRandom(t *testing.T) {
	rounds := 30
	if testenv.Short(t) {
		rounds = 6
	}
	accepted, rejections := 0, 0
	seeds := testenv.Rand(t, 0)
	for range rounds {
		yes, no := lineagesAtRandom(t, seeds.Uint64())
		accepted, rejections = accepted+yes, rejections+no
	}
	require.Greater(t, accepted, rounds)
	require.Greater(t, rejections, rounds)
}

func lineagesAtRandom(t *testing.T, seed uint64) (accepted, rejections int) {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 0))
	var log []string
	note := func(format string, args ...any) { log = append(log, fmt.Sprintf(format, args...)) }
	says := func() string { return fmt.Sprintf("seed %d: %v", seed, log) }
	peers := make([]*treePeer, 4)
	for i := range peers {
		p := &treePeer{id: uint64(i + 2), path: filepath.Join(testenv.MemoryDir(t), "peers.json")}
		var err error
		p.book, err = CreateStore(p.path)
		require.NoError(t, err)
		peers[i] = p
	}
	dirs := []*treeDirectory{{}}
	dirs[0].start(1)
	diskID := DiskID{1}
	for step := range 80 {
		p, n := peers[rng.IntN(len(peers))], rng.IntN(len(dirs))
		d := dirs[n]
		switch what := rng.IntN(10); {
		case what < 2:
			d.start(uint64(step + 2))
			note("start %d of directory %d", d.latest.Epoch, n)
		case what == 2 && len(dirs) < 5:
			copied := *d
			dirs = append(dirs, &copied)
			note("copy %d of directory %d", len(dirs)-1, n)
		case what == 3:
			back := *dirs[rng.IntN(len(dirs))]
			*d = back
			note("directory %d is set back to start %d, life %d", n, d.latest.Epoch, d.latest.Incarnation)
		case what == 4:
			var err error
			p.book, err = OpenStore(p.path)
			require.NoError(t, err)
			note("peer %d starts anew", p.id)
		case what < 7:
			q := peers[rng.IntN(len(peers))]
			if q == p {
				continue
			}
			h := hello{Identity: Identity{Cluster: "c", Replica: q.id, DiskID: DiskID{byte(q.id)}, Epoch: 1, Incarnation: q.id}}
			q.book.fillHello(&h, func(uint64) time.Duration { return -1 })
			for _, s := range h.peerDisks {
				if s.replica == 1 && s.boot.Epoch != 0 {
					p.heard = append(p.heard, s.boot)
					note("peer %d tells %d of start %d, life %d", q.id, p.id, s.boot.Epoch, s.boot.Incarnation)
				}
			}
			_, _, _, err := p.book.admit(t.Context(), p.id, &h)
			require.NoError(t, err, says())
		default:
			d.shown = true
			h := hello{Identity: Identity{Cluster: "c", Replica: 1, DiskID: diskID, Epoch: d.latest.Epoch, Incarnation: d.latest.Incarnation, History: d.lineage}}
			_, _, _, err := p.book.admit(t.Context(), p.id, &h)
			note("directory %d greets peer %d at start %d, life %d: %v", n, p.id, h.Epoch, h.Incarnation, err)
			knows := func(s Boot) bool { return s == Boot{} || d.latest.after(s) }
			newest := Boot{}
			for _, s := range p.heard {
				if s.Epoch > newest.Epoch {
					newest = s
				}
			}
			switch all := !slices.ContainsFunc(p.heard, func(s Boot) bool { return !knows(s) }); {
			case err == nil:
				require.True(t, knows(p.seen), "accepted, and it does not come after what was seen: %s", says())
				if newest.Epoch > p.seen.Epoch {
					alike := slices.ContainsFunc(p.heard, func(s Boot) bool { return s.Epoch == newest.Epoch && knows(s) })
					require.True(t, alike, "accepted, and it does not come after what was told: %s", says())
				}
				p.seen, p.heard = h.boot(), nil
				accepted++
			default:
				require.False(t, knows(p.seen) && all, "refused, and it comes after all that is known: %s", says())
				rejections++
			}
		}
	}
	return accepted, rejections
}
