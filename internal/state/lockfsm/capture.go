package lockfsm

import (
	"maps"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// A Capture is the table as it was at one moment, while the table goes on changing:
// of each queue that changes before its page was taken, it keeps what the queue was.
type Capture struct {
	was   [Pages]map[string][]byte // queues that changed since, as they were; nil for none
	taken [Pages]bool
	table *table // nil once it was dropped
}

// mark begins a capture. There are few at a time: the engine's, and those of backups.
func (t *table) mark() *Capture {
	c := &Capture{table: t}
	t.captures = append(t.captures, c)
	return c
}

// touch announces that the queue of a name on page i is about to change.
func (t *table) touch(i int, name string) {
	for _, c := range t.captures {
		c.keep(i, name)
	}
}

// keep keeps what the queue of a name on page i is.
func (c *Capture) keep(i int, name string) {
	if c.taken[i] {
		return
	}
	if _, kept := c.was[i][name]; kept {
		return
	}
	if c.was[i] == nil {
		c.was[i] = make(map[string][]byte)
	}
	name = strings.Clone(name) // it may be a view of what is about to change
	var was []byte
	if l := c.table.queue(name); l != nil {
		was = wire.AppendQueue(nil, l)
	}
	c.was[i][name] = was
}

// touchQueue announces that a queue that is among the queues is about to change.
func (t *table) touchQueue(l *queue.Queue) { t.touch(PageOf(Hash(l.Name)), l.Name) }

// Take appends page i as it was at the mark to b, in the order of names. Each page
// is taken once, under the same lock as every change of the table.
func (c *Capture) Take(b []byte, i int) []byte {
	if c.table == nil {
		panic("quorumlock: page taken of a capture that has ended") // the table has moved on unsaved
	}
	was := c.was[i]
	c.taken[i], c.was[i] = true, nil
	if len(was) == 0 {
		return c.table.encode(b, i)
	}
	now := c.table.names(i)
	names := slices.AppendSeq(now, maps.Keys(was))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if line, changed := was[name]; changed {
			b = append(b, line...)
		} else {
			b = wire.AppendQueue(b, c.table.queue(name))
		}
	}
	return b
}

// Drop ends the capture.
func (c *Capture) Drop() {
	if c.table != nil {
		c.table.captures = slices.DeleteFunc(c.table.captures, func(other *Capture) bool { return other == c })
		c.table = nil
	}
}

// encode appends page i to b, in the order of names.
func (t *table) encode(b []byte, i int) []byte {
	p := t.page[i]
	if p.empty() {
		return b
	}
	slots := p.sorted()
	var view recordView
	for _, name := range slices.Sorted(maps.Keys(p.queues)) {
		for len(slots) > 0 && p.name(&p.records[slots[0]]) < name {
			b = wire.AppendQueue(b, view.of(t, p, slots[0]))
			slots = slots[1:]
		}
		b = wire.AppendQueue(b, p.queues[name])
	}
	for _, slot := range slots {
		b = wire.AppendQueue(b, view.of(t, p, slot))
	}
	return b
}

// A recordView shows one record after the other as a queue.
type recordView struct {
	queue queue.Queue
	claim queue.Claim
}

// of is good until the next call.
func (v *recordView) of(t *table, p *page, slot int) *queue.Queue {
	x := &p.records[slot]
	v.queue, v.claim = queue.Queue{Name: p.name(x)}, t.claimOf(x)
	v.queue.Hold(&v.claim, x.token)
	return &v.queue
}
