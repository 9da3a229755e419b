package queue

import (
	"cmp"
	"slices"
)

// delays is the set of lock delays of a queue. A lock delay blocks grants for a while after a hold was lost. A
// semaphore may have as many delays as permits. To stay cheap, ending a delay only marks it, and the slice is compacted
// once more than half have ended.
type delays struct {
	all      []Delay // oldest first
	ended    bitmap  // marks the indexes in all that have ended
	running  int     // number of delays that have not ended
	unsorted bool    // the IDs do not ascend, so binary search does not work
}

func (d *delays) add(delay Delay) {
	if n := len(d.all); n > 0 && d.all[n-1].ID >= delay.ID {
		d.unsorted = true
	}
	d.all = append(d.all, delay)
	d.running++
}

func (d *delays) end(id uint64) {
	from, to := 0, len(d.all)
	if !d.unsorted {
		from, _ = slices.BinarySearchFunc(d.all, id, func(delay Delay, id uint64) int { return cmp.Compare(delay.ID, id) })
		to = min(from+1, to)
	}
	for i := from; i < to; i++ {
		if d.all[i].ID == id && !d.ended.has(uint32(i)) {
			d.ended.set(uint32(i))
			d.running--
		}
	}
	if 2*d.running < len(d.all) {
		d.all, d.ended = d.list(), nil
	}
}

// list returns the running delays. It must not modify d, because readers call it concurrently.
func (d *delays) list() []Delay {
	if d.running == len(d.all) {
		return d.all
	}
	running := make([]Delay, 0, d.running)
	for i, delay := range d.all {
		if !d.ended.has(uint32(i)) {
			running = append(running, delay)
		}
	}
	return running
}
