package session

import "iter"

// A requestTable maps sequence numbers to the lock requests of a session in one group. The numbers only grow and most
// requests are short-lived, so the table is a ring indexed by number. A request moves to an overflow map if a newer one
// needs its cell. The ring grows with the number of requests, not with the distance between the oldest and the newest.
// In the benchmark, 2,000 callers make about a tenth more pairs than with a map.
type requestTable struct {
	ring     []*lockRequest          // its length is a power of two
	overflow map[uint64]*lockRequest // requests displaced from the ring by newer ones
	n        int                     // number of requests in ring and overflow
}

// minRing is the smallest length of the ring.
const minRing = 8

func (t *requestTable) len() int { return t.n }

// cell returns the ring cell for a sequence number.
func (t *requestTable) cell(seq uint64) **lockRequest { return &t.ring[seq&uint64(len(t.ring)-1)] }

// get returns the request with a sequence number, or nil.
func (t *requestTable) get(seq uint64) *lockRequest {
	if t.n == 0 {
		return nil
	}
	if req := *t.cell(seq); req != nil && req.seq == seq {
		return req
	}
	return t.overflow[seq]
}

// add adds a request whose sequence number is not in the table.
func (t *requestTable) add(req *lockRequest) {
	switch size := len(t.ring); {
	case size == 0:
		t.resize(minRing)
	case size > minRing && t.n < size/8:
		t.resize(size / 2)
	case t.n >= size/2 && *t.cell(req.seq) != nil:
		t.resize(2 * size)
	}
	t.n++
	t.put(req)
}

func (t *requestTable) put(req *lockRequest) {
	p := t.cell(req.seq)
	if prev := *p; prev != nil {
		if prev.seq > req.seq {
			prev, req = req, prev
		}
		if t.overflow == nil {
			t.overflow = make(map[uint64]*lockRequest)
		}
		t.overflow[prev.seq] = prev
	}
	*p = req
}

func (t *requestTable) resize(size int) {
	prev := t.ring
	t.ring = make([]*lockRequest, size)
	for _, req := range prev {
		if req != nil {
			t.put(req)
		}
	}
}

// remove removes the request with a sequence number, if there is one.
func (t *requestTable) remove(seq uint64) {
	if t.get(seq) == nil {
		return
	}
	t.n--
	if p := t.cell(seq); *p != nil && (*p).seq == seq {
		*p = nil
	} else if delete(t.overflow, seq); len(t.overflow) == 0 {
		t.overflow = nil // a map never shrinks
	}
}

// replace substitutes req for the request with the same sequence number.
func (t *requestTable) replace(req *lockRequest) {
	if p := t.cell(req.seq); *p != nil && (*p).seq == req.seq {
		*p = req
	} else {
		t.overflow[req.seq] = req
	}
}

// all yields the requests in no particular order. The caller may remove or replace requests meanwhile, but not add any.
func (t *requestTable) all() iter.Seq[*lockRequest] {
	return func(yield func(*lockRequest) bool) {
		for _, req := range t.ring {
			if req != nil && !yield(req) {
				return
			}
		}
		for _, req := range t.overflow {
			if !yield(req) {
				return
			}
		}
	}
}
