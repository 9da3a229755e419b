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
	// longQueue is the number of claims (lock requests) above which a queue may get an index.
	longQueue = 64
	// scansPerIndex is the number of times a long queue is scanned before it is indexed. Building the index costs about
	// as much as these scans, and most queues are never searched.
	scansPerIndex = 16
)

// A queueIndex speeds up searches of a long queue. Most commands look up a claim by its request number and need no
// search, but a few look for a token, a session or a number of permits. The index is a cache: a lookup returns the same
// result as a scan, so replicas need not have the same indexes.
//
// Claims that leave the queue stay in the index, and lookups skip them. The index is dropped before they make up most
// of it.
type queueIndex struct {
	scans int // searches before the index was built
	size  int // claims added, including those that have left; 0 until the index is built

	holders       map[fencing.Token][]*queue.Claim // holders of a counted lock (a semaphore), in grant order
	permits       permitHeap                       // waiters of a counted lock
	waiters       map[sessions.ID][]*queue.Claim   // waiters of any other lock, in queue order
	serviceClaims map[sessions.ID]*queue.Claim     // latest claim of each session of the lock service, the API for programs in other languages
}

func claimsIn(q *queue.Queue) int { return q.Holding() + q.Waiting() }

// indexForSearch returns the index of q, building it if that has become worthwhile. It returns nil if the caller should
// scan.
func (t *table) indexForSearch(q *queue.Queue) *queueIndex {
	if claimsIn(q) <= longQueue {
		return nil
	}
	x := t.indexes[q]
	if x == nil {
		if t.indexes == nil {
			t.indexes = make(map[*queue.Queue]*queueIndex)
		}
		x = new(queueIndex)
		t.indexes[q] = x
	}
	if x.size == 0 {
		if x.scans++; x.scans <= scansPerIndex {
			return nil
		}
		x.build(q)
	}
	return x
}

// existingSearchIndex returns the index of q, or nil. It changes nothing, so concurrent readers may call it.
func (t *table) existingSearchIndex(q *queue.Queue) *queueIndex {
	if x := t.indexes[q]; x != nil && x.size > 0 {
		return x
	}
	return nil
}

// trimIndex drops the index of q if the queue has become short or most indexed claims have left.
func (t *table) trimIndex(q *queue.Queue) {
	if x := t.indexes[q]; x != nil && (claimsIn(q) <= longQueue || x.size > 2*claimsIn(q)) {
		delete(t.indexes, q)
	}
}

func (x *queueIndex) build(q *queue.Queue) {
	x.holders = make(map[fencing.Token][]*queue.Claim)
	x.waiters = make(map[sessions.ID][]*queue.Claim)
	x.serviceClaims = make(map[sessions.ID]*queue.Claim)
	for c := range q.Holders() {
		x.add(c)
	}
	for c := range q.Waiters() {
		x.add(c)
	}
}

func (x *queueIndex) add(c *queue.Claim) {
	x.size++
	if wire.IsServiceSession(c.Session) {
		x.serviceClaims[c.Session] = c
	}
	switch {
	case c.Holds():
		x.addHolder(c)
	case c.Mode == queue.Counted:
		heap.Push(&x.permits, c)
	default:
		x.waiters[c.Session] = append(x.waiters[c.Session], c)
	}
}

func (x *queueIndex) addHolder(c *queue.Claim) {
	if c.Mode == queue.Counted {
		x.holders[c.Token] = append(x.holders[c.Token], c)
	}
}

func waitsIn(q *queue.Queue, c *queue.Claim) bool { return c.Queue() == q && !c.Holds() }

// holdersWithToken returns the holders that may have used the given token, in grant order. One hold may cover a range
// of tokens, if its process caches the lock and grants it again locally.
func (t *table) holdersWithToken(q *queue.Queue, token fencing.Token) (found []*queue.Claim) {
	candidates := q.Holders()
	if q.Limit() > 0 { // a counted lock: Limit is its total of permits
		if x := t.indexForSearch(q); x != nil {
			candidates = slices.Values(x.holders[token])
		}
	}
	for h := range candidates {
		if h.Queue() == q && mayHaveUsedToken(h, token) {
			found = append(found, h)
		} else if h.Mode == queue.Shared { // all shared holders have the same token
			break
		}
	}
	return found
}

// waitersOverLimit returns the waiters that want more permits than q has, in queue order. The caller must remove them.
func (t *table) waitersOverLimit(q *queue.Queue) (found []*queue.Claim) {
	x := t.indexForSearch(q)
	if x == nil {
		for w := range q.Waiters() {
			if w.Permits > q.Limit() {
				found = append(found, w)
			}
		}
		return found
	}
	for len(x.permits) > 0 && x.permits[0].Permits > q.Limit() {
		if w := heap.Pop(&x.permits).(*queue.Claim); waitsIn(q, w) {
			found = append(found, w)
		}
	}
	slices.SortFunc(found, func(a, b *queue.Claim) int { return cmp.Compare(a.Ahead(), b.Ahead()) }) // by queue position
	return found
}

// firstWait returns a session's first waiter in q that is not part of a multi-name request (Joint), or nil. The lock
// must not be a counted one.
func (t *table) firstWait(q *queue.Queue, id sessions.ID) *queue.Claim {
	x := t.indexForSearch(q)
	if x == nil {
		for w := range q.Waiters() {
			if w.Session == id && !w.Joint() {
				return w
			}
		}
		return nil
	}
	for i, w := range x.waiters[id] {
		if waitsIn(q, w) && !w.Joint() {
			x.waiters[id] = x.waiters[id][i:]
			return w
		}
	}
	delete(x.waiters, id)
	return nil
}

// findServiceClaim returns the claim that a lock-service session has in q, or nil. The session must have at most one
// claim per name. That is true if the remote program that uses the session does not number its requests, because a
// second acquire of a name then counts as a retry of the first. If the session has claims on many names,
// findServiceClaim calls index to get the index of q. Without an index it scans the session's claims or the queue,
// whichever is shorter.
func findServiceClaim(q *queue.Queue, entry *sessionEntry, index func(*queue.Queue) *queueIndex) *queue.Claim {
	if len(entry.claims) > longQueue {
		if x := index(q); x != nil {
			if c := x.serviceClaims[entry.id]; c != nil && c.Queue() == q {
				return c
			}
			return nil
		}
	}
	if len(entry.claims) <= claimsIn(q) {
		for _, c := range entry.claims {
			if c.Queue() == q {
				return c
			}
		}
		return nil
	}
	for c := range q.Holders() {
		if c.Session == entry.id {
			return c
		}
	}
	for c := range q.Waiters() {
		if c.Session == entry.id {
			return c
		}
	}
	return nil
}

// A permitHeap is a max-heap of claims, ordered by their number of permits.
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
