package queue

import (
	"cmp"
	"slices"
)

// delays are the lock delays of a queue. An expired session may leave one for each permit, so
// ending one only marks it, and the slice is compacted when half of it has ended.
type delays struct {
	all      []Delay // the oldest first
	ended    bitmap  // by index in all
	running  int
	unsorted bool // the IDs do not ascend, so binary search does not work
}

func (d *delays) add(b Delay) {
	if n := len(d.all); n > 0 && d.all[n-1].ID >= b.ID {
		d.unsorted = true
	}
	d.all = append(d.all, b)
	d.running++
}

func (d *delays) end(id uint64) {
	from, to := 0, len(d.all)
	if !d.unsorted {
		from, _ = slices.BinarySearchFunc(d.all, id, func(b Delay, id uint64) int { return cmp.Compare(b.ID, id) })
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

// list returns those that still run. It changes nothing, since readers call it concurrently.
func (d *delays) list() []Delay {
	if d.running == len(d.all) {
		return d.all
	}
	running := make([]Delay, 0, d.running)
	for i, b := range d.all {
		if !d.ended.has(uint32(i)) {
			running = append(running, b)
		}
	}
	return running
}
