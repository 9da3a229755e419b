package simulation

import (
	"slices"
	"time"
)

// Kubernetes lists a pod only after its process has started. Once the list has named a pod, it names the pod until the
// process has ended.

// lateListing records that a pod has started, and is not listed yet. It excuses no lost lock.
const lateListing feature = "late listing"

// maxListingDelay is for a postStart hook, the image of a sidecar, or an outage of the API server.
const maxListingDelay = 150 * time.Second

// drawListingDelay returns for how long a new pod runs before it is listed. A few are listed at their start.
func (w *fleet) drawListingDelay(d dice) time.Duration {
	if w.has(slowListing) && !read(w.world, &w.listsPromptly) && d.chance(.3) {
		return d.upTo(pick(d, maxAnswerAge, 2*maxAnswerAge, maxListingDelay))
	}
	return pick(d, 0, d.upTo(time.Second), d.upTo(time.Second), d.upTo(2*time.Second), d.upTo(5*time.Second))
}

// listPromptly rules out the long delays of slowListing for new pods, until end is called.
func (w *fleet) listPromptly() (end func()) {
	w.note(func() { w.listsPromptly = true })
	return func() { w.note(func() { w.listsPromptly = false }) }
}

// list puts pods into the list now.
func (w *fleet) list(pods ...*pod) {
	for _, p := range pods {
		w.logf("%s at %s is listed", p.name, p.address)
	}
	w.note(func() {
		for _, p := range pods {
			p.publishedAt = w.now()
		}
		w.setPods(w.pods)
	})
}

// listAfterDelay lists a pod whose first process starts now, even if that process ends meanwhile.
func (w *fleet) listAfterDelay(p *pod) {
	if read(w.world, &p.publishedAt) != 0 || read(w.world, &p.listingDue) != 0 {
		return
	}
	if p.listingDelay == 0 {
		w.list(p)
		return
	}
	f, due := w.begin(lateListing, "", p.name), w.now()+p.listingDelay
	w.note(func() { p.listingDue = due })
	w.busy.Go(func() {
		defer w.finish(f, 0)
		for pause(w.ctx, min(due-w.now(), w.Election)) {
			if isGone := read(w.world, &p.listingDue) != due || !slices.Contains(read(w.world, &w.pods), p); isGone {
				return
			}
			if w.now() >= due {
				w.list(p)
				return
			}
		}
	})
}

// listed returns the pods that the list names now.
func (w *fleet) listed() (pods []*pod) {
	w.note(func() { pods = w.listings[len(w.listings)-1].pods })
	return pods
}

// awaitListing waits until the list names all the pods, or no longer will.
func (w *fleet) awaitListing(pods []*pod) {
	w.await(maxListingDelay, func() bool {
		unlisted := without(pods, w.listed()...)
		return !slices.ContainsFunc(read(w.world, &w.pods), func(p *pod) bool { return slices.Contains(unlisted, p) })
	})
}

// visibleSince returns since when the pod's latest process has been listed, or never. The world's mutex is held.
func (p *pod) visibleSince() moment {
	if p.publishedAt == 0 {
		return never
	}
	return max(p.started, p.publishedAt)
}

// growThenCut gives one or two instances a list that names only themselves, while newer ones have a quorum without them.
// The newer ones may have run for long when they are listed, and the name server of the older ones has just cached the list.
func (w *fleet) growThenCut(d dice) {
	former, old := w.running(d), w.add(d, 1+d.IntN(2)) // only beside young instances do newer ones get a quorum soon
	w.awaitReady(old)
	w.retire(d, w.take(former, len(former)))
	pause(w.ctx, time.Millisecond)

	delay := pick(d, d.upTo(5*time.Second), maxAnswerAge+d.upTo(2*maxAnswerAge))
	cachedAt := w.now() + delay - 1
	var newer []*pod
	for range 3 + d.IntN(2) {
		p := w.schedule(d)
		p.listingDelay = delay
		newer = append(newer, p)
	}
	w.startPods(d, newer)
	w.awaitListing(newer)
	w.await(maxAnswerAge, func() bool { return len(w.voters(newer)) > len(old) })
	pause(w.ctx, d.upTo(3*time.Second))
	defer w.spoilList(&listTrouble{pods: old, how: listPinned, at: cachedAt})()
	w.cutOff(d, old, maxAnswerAge+d.upTo(w.TTL))
}
