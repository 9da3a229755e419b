package lockfsm

import (
	"maps"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// A Capture is a copy-on-write snapshot of the lock table, which is partitioned into pages. When a lock changes before
// AppendPage has read its page, the capture saves the previous encoding of the lock. Every lock is encoded as a queue
// of its holders and waiters.
type Capture struct {
	saved [Pages]map[string][]byte // previous encoding of each changed lock; nil if the lock was free
	done  [Pages]bool              // pages that AppendPage has already read
	table *table                   // nil after Close
}

// capture starts a capture. Only a few are in progress at a time: one for Raft log compaction and one per backup.
func (t *table) capture() *Capture {
	c := &Capture{table: t}
	t.captures = append(t.captures, c)
	return c
}

// saveBeforeChange must be called before the named lock on page i changes, so that each capture in progress can save
// its old state.
func (t *table) saveBeforeChange(i int, name string) {
	for _, c := range t.captures {
		c.save(i, name)
	}
}

// save stores the current encoding of the named lock on page i, unless it is already saved or the page was read.
func (c *Capture) save(i int, name string) {
	if c.done[i] {
		return
	}
	if _, ok := c.saved[i][name]; ok {
		return
	}
	if c.saved[i] == nil {
		c.saved[i] = make(map[string][]byte)
	}
	name = strings.Clone(name) // name may alias memory that is about to change
	var old []byte
	if q := c.table.queue(name); q != nil {
		old = wire.AppendQueue(nil, q)
	}
	c.saved[i][name] = old
}

// saveQueueBeforeChange is saveBeforeChange for a queue that is in the table.
func (t *table) saveQueueBeforeChange(q *queue.Queue) {
	t.saveBeforeChange(PageOf(Hash(q.Name)), q.Name)
}

// AppendPage appends page i, as it was when the capture started, to b, sorted by name. Call it once per page. The
// caller must hold the mutex that guards changes to the table.
func (c *Capture) AppendPage(b []byte, i int) []byte {
	if c.table == nil {
		panic("quorumlock: AppendPage on a closed capture") // changes since Close were not saved
	}
	saved := c.saved[i]
	c.done[i], c.saved[i] = true, nil
	if len(saved) == 0 {
		return c.table.encode(b, i)
	}
	now := c.table.names(i)
	names := slices.AppendSeq(now, maps.Keys(saved))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if old, changed := saved[name]; changed {
			b = append(b, old...)
		} else {
			b = wire.AppendQueue(b, c.table.queue(name))
		}
	}
	return b
}

// Close ends the capture.
func (c *Capture) Close() {
	if c.table != nil {
		c.table.captures = slices.DeleteFunc(c.table.captures, func(other *Capture) bool { return other == c })
		c.table = nil
	}
}

// encode appends the current contents of page i to b, sorted by name.
func (t *table) encode(b []byte, i int) []byte {
	p := t.pages[i]
	if p.empty() {
		return b
	}
	slots := p.sortedSlots()
	var scratch recordView
	for _, name := range slices.Sorted(maps.Keys(p.queues)) {
		for len(slots) > 0 && p.name(&p.records[slots[0]]) < name {
			b = wire.AppendQueue(b, scratch.asQueue(t, p, slots[0]))
			slots = slots[1:]
		}
		b = wire.AppendQueue(b, p.queues[name])
	}
	for _, slot := range slots {
		b = wire.AppendQueue(b, scratch.asQueue(t, p, slot))
	}
	return b
}

// A recordView is reusable scratch space for presenting a record (an uncontended lock) as a queue.
type recordView struct {
	queue queue.Queue
	claim queue.Claim // the holder's lock request
}

// asQueue returns p.records[slot] as a queue. The result is valid until the next call.
func (v *recordView) asQueue(t *table, p *page, slot int) *queue.Queue {
	x := &p.records[slot]
	v.queue, v.claim = queue.Queue{Name: p.name(x)}, t.claimOf(x)
	v.queue.Hold(&v.claim, x.token) // makes the record's request the only holder
	return &v.queue
}
