package lockfsm

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// longQueue is the number of claims above which a queue may get an index.
	longQueue = 64
	// scansPerIndex is how often a long queue is scanned before it is indexed. Building costs about
	// as much as these scans, and most queues are never searched at all.
	scansPerIndex = 16
)

// A queueIndex finds claims of a long queue for the few commands that do not name one by its number.
// It is a cache: a lookup gives what a scan would, so replicas need not have the same indexes.
//
// Claims that leave stay in it, and lookups skip them. It is dropped before they are most of it.
type queueIndex struct {
	scans int
	size  int // claims added, including those that have left; 0 until it is built

	holders map[fencing.Token][]*queue.Claim // of a counted lock, in the order of their grants
	permits permitHeap                       // the waiters of a counted lock
	waiters map[sessions.ID][]*queue.Claim   // of any other lock, in the order of the queue
	hosted  map[sessions.ID]*queue.Claim     // the latest claim of each hosted session
}

func claimsIn(l *queue.Queue) int { return l.Holding() + l.Waiting() }

// search returns the index for a lookup in l, or nil if the caller is to scan.
func (t *table) search(l *queue.Queue) *queueIndex {
	if claimsIn(l) <= longQueue {
		return nil
	}
	x := t.indexes[l]
	if x == nil {
		if t.indexes == nil {
			t.indexes = make(map[*queue.Queue]*queueIndex)
		}
		x = new(queueIndex)
		t.indexes[l] = x
	}
	if x.size == 0 {
		if x.scans++; x.scans <= scansPerIndex {
			return nil
		}
		x.build(l)
	}
	return x
}

// built returns the index of l if it has one. It changes nothing, so concurrent readers may call it.
func (t *table) built(l *queue.Queue) *queueIndex {
	if x := t.indexes[l]; x != nil && x.size > 0 {
		return x
	}
	return nil
}

// trimIndex drops the index of a queue that has become short, or whose claims have mostly left.
func (t *table) trimIndex(l *queue.Queue) {
	if x := t.indexes[l]; x != nil && (claimsIn(l) <= longQueue || x.size > 2*claimsIn(l)) {
		delete(t.indexes, l)
	}
}

func (x *queueIndex) build(l *queue.Queue) {
	x.holders = make(map[fencing.Token][]*queue.Claim)
	x.waiters = make(map[sessions.ID][]*queue.Claim)
	x.hosted = make(map[sessions.ID]*queue.Claim)
	for c := range l.Holders() {
		x.add(c)
	}
	for c := range l.Waiters() {
		x.add(c)
	}
}

func (x *queueIndex) add(c *queue.Claim) {
	x.size++
	if wire.IsHosted(c.Session) {
		x.hosted[c.Session] = c
	}
	switch {
	case c.Holds():
		x.granted(c)
	case c.Mode == queue.Counted:
		heap.Push(&x.permits, c)
	default:
		x.waiters[c.Session] = append(x.waiters[c.Session], c)
	}
}

func (x *queueIndex) granted(c *queue.Claim) {
	if c.Mode == queue.Counted {
		x.holders[c.Token] = append(x.holders[c.Token], c)
	}
}

func waitsIn(l *queue.Queue, c *queue.Claim) bool { return c.Queue() == l && !c.Holds() }

// holdersWith returns the holders that have a token, in the order of their grants.
func (t *table) holdersWith(l *queue.Queue, token fencing.Token) (found []*queue.Claim) {
	candidates := l.Holders()
	if l.Limit() > 0 {
		if x := t.search(l); x != nil {
			candidates = slices.Values(x.holders[token])
		}
	}
	for h := range candidates {
		if h.Queue() == l && has(h, token) {
			found = append(found, h)
		} else if h.Mode == queue.Shared { // all readers have the same token
			break
		}
	}
	return found
}

// waitersOverLimit returns the waiters that want more permits than l has, in the order of the queue. The caller removes them.
func (t *table) waitersOverLimit(l *queue.Queue) (found []*queue.Claim) {
	x := t.search(l)
	if x == nil {
		for w := range l.Waiters() {
			if w.Permits > l.Limit() {
				found = append(found, w)
			}
		}
		return found
	}
	for len(x.permits) > 0 && x.permits[0].Permits > l.Limit() {
		if w := heap.Pop(&x.permits).(*queue.Claim); waitsIn(l, w) {
			found = append(found, w)
		}
	}
	slices.SortFunc(found, func(a, b *queue.Claim) int { return cmp.Compare(a.Ahead(), b.Ahead()) })
	return found
}

// firstWait returns a session's first wait for l alone, or nil. The lock is not a counted one.
func (t *table) firstWait(l *queue.Queue, who sessions.ID) *queue.Claim {
	x := t.search(l)
	if x == nil {
		for w := range l.Waiters() {
			if w.Session == who && !w.Joint() {
				return w
			}
		}
		return nil
	}
	for i, w := range x.waiters[who] {
		if waitsIn(l, w) && !w.Joint() {
			x.waiters[who] = x.waiters[who][i:]
			return w
		}
	}
	delete(x.waiters, who)
	return nil
}

// hostedClaim returns the claim in l of a hosted session that has at most one on a name, or nil.
func hostedClaim(l *queue.Queue, own *member, index func(*queue.Queue) *queueIndex) *queue.Claim {
	if len(own.claims) > longQueue {
		if x := index(l); x != nil {
			if c := x.hosted[own.id]; c != nil && c.Queue() == l {
				return c
			}
			return nil
		}
	}
	if len(own.claims) <= claimsIn(l) {
		for _, c := range own.claims {
			if c.Queue() == l {
				return c
			}
		}
		return nil
	}
	for c := range l.Holders() {
		if c.Session == own.id {
			return c
		}
	}
	for c := range l.Waiters() {
		if c.Session == own.id {
			return c
		}
	}
	return nil
}

// A permitHeap has the claim with the most permits first.
type permitHeap []*queue.Claim

func (h permitHeap) Len() int           { return len(h) }
func (h permitHeap) Less(i, j int) bool { return h[i].Permits > h[j].Permits }
func (h permitHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *permitHeap) Push(c any)        { *h = append(*h, c.(*queue.Claim)) }

func (h *permitHeap) Pop() any {
	last := len(*h) - 1
	c := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return c
}
