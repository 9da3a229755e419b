package main

import (
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/quorumlock/quorumlock"
)

// namesPerCaller is how many names a caller uses, on every system. A name decides which process serves a call: the
// owner of its fast-tier slot, or the leader of its group. With one name each, the callers that are served by their
// own process make most of the calls, and a client connects to only one slot.
const namesPerCaller = 64

// A nameCycle yields one caller's names in rotation. They are equally long and packed into one string, so that
// neither formatting them nor scanning them for garbage is part of the measurement.
type nameCycle struct {
	packed       string
	size, offset int
}

// variedNames returns namesPerCaller names that no other caller of the job has.
func variedNames(prefix, job string, caller int) nameCycle {
	names := make([]string, namesPerCaller)
	for k := range names {
		names[k] = prefix + callerName(job, caller, k)
	}
	return nameCycle{packed: strings.Join(names, ""), size: len(names[0])}
}

func (c *nameCycle) next() string {
	if c.offset == len(c.packed) {
		c.offset = 0
	}
	c.offset += c.size
	return c.packed[c.offset-c.size : c.offset]
}

// callerName returns the k-th of a caller's namesPerCaller names.
func callerName(job string, caller, k int) string { return lockName(job, caller*namesPerCaller+k) }

var namesMade atomic.Uint64

// newName returns a name of nameLen bytes, plus the tier's prefix, that no process with another id makes and that
// this one makes only once.
func newName(id uint64, fast bool) string {
	const padding = "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"
	name := make([]byte, 0, 2*nameLen)
	if fast {
		name = append(name, quorumlock.FastPrefix...)
	}
	size := len(name) + nameLen
	name = append(strconv.AppendUint(append(name, "bench/offer/"...), id, 10), '/')
	name = append(strconv.AppendUint(name, namesMade.Add(1), 10), '/')
	return string(append(name, padding[:size-len(name)]...))
}

// nameInEachSlot returns new names, one for each slot of the fast tier. It repeats the library's hash, which is
// fixed for good but not exported.
func nameInEachSlot(id uint64) []string {
	const slots = 8
	names := make(map[uint64]string)
	for len(names) < slots {
		name := newName(id, true)
		mixed := crc32.Checksum([]byte(name), crc32.MakeTable(crc32.Castagnoli)) * 0x9e3779b1
		names[uint64(mixed)*slots>>32] = name
	}
	return slices.Collect(maps.Values(names))
}
