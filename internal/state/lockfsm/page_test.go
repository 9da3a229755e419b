package lockfsm

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A page that grows, shrinks and grows again finds what was added and not removed,
// and nothing else: also one whose entries know only a part of the hash, and with
// many records of one hash and of hashes side by side.
func TestPageAgainstMap(t *testing.T) {
	rnd := testenv.Rand(t, 2)
	hashes := map[string]func() uint32{
		"spread": rnd.Uint32,
		"alike":  func() uint32 { return 0xfff<<20 | rnd.Uint32N(1<<14) }, // the ring's end and beyond
		"equal":  func() uint32 { return 7 * rnd.Uint32N(40) << 20 },
	}
	for kind, hash := range hashes {
		t.Run(kind, func(t *testing.T) {
			most := 300
			if kind == "spread" {
				most = 6_000
			}
			var p page
			there := map[string]tested{}
			number := uint64(0)
			for _, size := range []int{7, 0, most / 8, 3, most, most / 3, most, 0} {
				for len(there) < size {
					number++
					x := tested{hash: hash()&^0xfff | 5, seq: number}
					name := strconv.FormatUint(number, 10) + strings.Repeat("x", int(rnd.ExpFloat64()*20)%500)
					require.Equal(t, -1, p.find(x.hash, name))
					slot := p.add(record{session: 1, seq: number}, x.hash, name)
					require.Equal(t, name, p.name(&p.records[slot]))
					there[name] = x
				}
				checkPageHas(t, &p, there)
				for _, name := range slices.Sorted(maps.Keys(there))[:max(0, len(there)-size)] {
					p.remove(p.find(there[name].hash, name), there[name].hash)
					require.Equal(t, -1, p.find(there[name].hash, name))
					delete(there, name)
					if rnd.IntN(100) == 0 {
						checkPageHas(t, &p, there)
					}
				}
				checkPageHas(t, &p, there)
			}
		})
	}
}

type tested struct {
	hash uint32
	seq  uint64
}

func checkPageHas(t *testing.T, p *page, there map[string]tested) {
	t.Helper()
	used := p.garbage
	for slot := range p.records {
		if r := &p.records[slot]; r.session != 0 {
			used += r.capacity()
		}
	}
	require.Len(t, p.names, used)
	entered := 0
	for _, e := range p.index {
		if e != 0 {
			entered++
		}
	}
	if p.live != len(there) || entered != len(there) || p.live > len(p.index)*5/8 {
		t.Fatalf("%d records counted as %d, %d in an index of %d", len(there), p.live, entered, len(p.index))
	}
	for name, r := range there {
		slot := p.find(r.hash, name)
		if slot < 0 || p.name(&p.records[slot]) != name || p.findByRequest(r.hash, 1, r.seq) != slot {
			t.Fatalf("record %q of hash %08x is not found: slot %d", name, r.hash, slot)
		}
	}
}

// A record keeps any time that a clock can show, and of others the nearest that it can.
func TestTimeOfRecord(t *testing.T) {
	const most = 1<<47 - 1
	for at, want := range map[int64]int64{0: 0, -1: -1, 1_796_000_000_123: 1_796_000_000_123, -62_135_596_800_000: -62_135_596_800_000,
		most: most, most + 1: most, -most - 1: -most - 1, -most - 2: -most - 1, math.MaxInt64: most, math.MinInt64: -most - 1} {
		require.Equal(t, want, millisOf(at).unixMilli(), at)
	}
	require.EqualValues(t, 40, unsafe.Sizeof(record{}))
}
