package queue

// shortQueue is the number of waiters up to which a position is found by walking the list.
const shortQueue = 64

// waiters is a list of waiting claims (lock requests) that can report a claim's position quickly even in a long queue.
// Every wait that times out asks for its position, and thousands may do so at once.
type waiters struct {
	list
	ranks *ranks // nil for a short queue
}

func (w *waiters) push(c *Claim) {
	w.list.push(c)
	switch {
	case w.ranks != nil && int(c.prev.ticket)+1 < len(w.ranks.tree):
		w.ranks.insert(c, c.prev.ticket+1)
	case w.ranks != nil || w.n > shortQueue:
		w.renumber()
	}
}

func (w *waiters) pushFront(c *Claim) {
	w.list.pushFront(c)
	switch {
	case w.ranks != nil && c.next.ticket > 1:
		w.ranks.insert(c, c.next.ticket-1)
	case w.ranks != nil || w.n > shortQueue:
		w.renumber()
	}
}

func (w *waiters) remove(c *Claim) {
	w.list.remove(c)
	switch {
	case w.ranks == nil:
	case w.n < shortQueue/2: // half, so that a length near shortQueue does not cause repeated rebuilds
		w.ranks = nil
	default:
		w.ranks.add(c.ticket, -1)
	}
}

// ahead returns the number of claims before c.
func (w *waiters) ahead(c *Claim) (n int) {
	if w.ranks != nil {
		return w.ranks.below(c.ticket)
	}
	for x := w.head; x != nil && x != c; x = x.next {
		n++
	}
	return n
}

// renumber rebuilds ranks and gives each waiter a new ticket (sort key). For n waiters it leaves about n/2 unused
// tickets before the head and 3n/2 after the tail, which amortizes its cost.
func (w *waiters) renumber() {
	w.ranks = &ranks{tree: make([]int32, 3*w.n)}
	ticket := uint32(w.n / 2)
	for c := w.head; c != nil; c = c.next {
		w.ranks.insert(c, ticket)
		ticket++
	}
}

// ranks is a Fenwick tree over the tickets in use. Tickets start at 1 and increase along the queue.
type ranks struct{ tree []int32 }

func (r *ranks) insert(c *Claim, ticket uint32) {
	c.ticket = ticket
	r.add(ticket, 1)
}

func (r *ranks) add(ticket uint32, delta int32) {
	for i := int(ticket); i < len(r.tree); i += i & -i {
		r.tree[i] += delta
	}
}

// below returns how many lower tickets are in use.
func (r *ranks) below(ticket uint32) (n int) {
	for i := int(ticket) - 1; i > 0; i -= i & -i {
		n += int(r.tree[i])
	}
	return n
}
