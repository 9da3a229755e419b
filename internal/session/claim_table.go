package session

import "iter"

// A claimTable has the claims of a session in a group by their numbers. These only grow, and most claims
// are gone soon: so each has its place in a ring, at its number. One that is still there when a newer one
// needs its place moves to a map. The ring grows with the claims there are, and not with the numbers between
// the oldest and the newest.
type claimTable struct {
	ring []*claim          // its length is a power of two
	old  map[uint64]*claim // whose places newer ones have
	n    int               // in both
}

// minRing is the length of the shortest ring.
const minRing = 8

func (t *claimTable) len() int { return t.n }

// place returns a number's place in the ring.
func (t *claimTable) place(seq uint64) **claim { return &t.ring[seq&uint64(len(t.ring)-1)] }

// get returns the claim of a number, or nil.
func (t *claimTable) get(seq uint64) *claim {
	if t.n == 0 {
		return nil
	}
	if c := *t.place(seq); c != nil && c.seq == seq {
		return c
	}
	return t.old[seq]
}

// add adds a claim, whose number is new.
func (t *claimTable) add(c *claim) {
	switch size := len(t.ring); {
	case size == 0:
		t.resize(minRing)
	case size > minRing && t.n < size/8:
		t.resize(size / 2)
	case t.n >= size/2 && *t.place(c.seq) != nil:
		t.resize(2 * size)
	}
	t.n++
	t.put(c)
}

func (t *claimTable) put(c *claim) {
	p := t.place(c.seq)
	if before := *p; before != nil {
		if before.seq > c.seq {
			before, c = c, before
		}
		if t.old == nil {
			t.old = make(map[uint64]*claim)
		}
		t.old[before.seq] = before
	}
	*p = c
}

func (t *claimTable) resize(size int) {
	before := t.ring
	t.ring = make([]*claim, size)
	for _, c := range before {
		if c != nil {
			t.put(c)
		}
	}
}

// remove removes the claim of a number, if there is one.
func (t *claimTable) remove(seq uint64) {
	if t.get(seq) == nil {
		return
	}
	t.n--
	if p := t.place(seq); *p != nil && (*p).seq == seq {
		*p = nil
	} else if delete(t.old, seq); len(t.old) == 0 {
		t.old = nil // a map keeps the room that it once needed
	}
}

// replace puts a claim in the place of the one that has its number.
func (t *claimTable) replace(c *claim) {
	if p := t.place(c.seq); *p != nil && (*p).seq == c.seq {
		*p = c
	} else {
		t.old[c.seq] = c
	}
}

// all yields the claims in any order. They may be removed or replaced meanwhile, and none added.
func (t *claimTable) all() iter.Seq[*claim] {
	return func(yield func(*claim) bool) {
		for _, c := range t.ring {
			if c != nil && !yield(c) {
				return
			}
		}
		for _, c := range t.old {
			if !yield(c) {
				return
			}
		}
	}
}
