package simulation

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A listing is the true list from some moment on.
type listing struct {
	from moment
	pods []*pod
}

// A listTrouble spoils the answers that some pods get.
type listTrouble struct {
	pods []*pod // nil for all
	how  listFault
	at   moment // of the answer, for listPinned
	side []*pod // those that a wrong list sets apart

	answer []string // for listFixed
}

type listFault string

const (
	listFails  listFault = "fails"
	listEmpty  listFault = "is empty"
	listHangs  listFault = "hangs"
	listJumps  listFault = "jumps"     // each answer has another age, as from several caches
	listCached listFault = "is cached" // by two name servers, whose entries expire in turn
	listPinned listFault = "is pinned"
	listFixed  listFault = "is fixed" // the event supplies the answer, which excuses no second cluster
)

// These faults break the assumption of discovery.
const (
	listSplits   listFault = "splits" // the side and the others each get their own addresses
	listDrops    listFault = "drops"  // the side
	listOnlySelf listFault = "names only the caller"
	listSamples  listFault = "is a sample"
)

// setPods changes the pods, and the list with them. The world's mutex is held.
func (w *fleet) setPods(pods []*pod) {
	listed, _ := split(pods, func(p *pod) bool { return p.publishedAt != 0 })
	if len(without(w.listings[len(w.listings)-1].pods, listed...)) > 0 {
		w.history.Drops = append(w.history.Drops, w.now())
	}
	w.pods = pods
	w.listings = append(w.listings, listing{w.now(), listed})
}

// answerAt returns the list of some moment, or the oldest later one that keeps the assumption of discovery: an answer is
// at most maxAnswerAge old, and no older than a running process that it names.
func (w *fleet) answerAt(at moment) (addresses []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at = max(at, w.now()-w.atLeast(maxAnswerAge), 0) // instances count the age by their own clocks
	for {
		i := len(w.listings) - 1
		for w.listings[i].from > at {
			i--
		}
		latest := at
		for _, p := range w.listings[i].pods {
			addresses, latest = append(addresses, p.address), max(latest, p.started)
		}
		if latest == at {
			return addresses
		}
		addresses, at = nil, latest
	}
}

// discoverFor returns Options.Discover for one life of a pod.
func (w *fleet) discoverFor(p *pod, d dice) func(context.Context) ([]string, error) {
	var lag, cacheTTL time.Duration
	if w.has(laggingLists) {
		if age := pick(d, d.upTo(5*time.Second), d.upTo(maxAnswerAge), maxAnswerAge); d.chance(.5) {
			lag = age
		} else {
			cacheTTL = age
		}
	}
	cachedAt := w.now() - d.upTo(cacheTTL+1)
	return func(ctx context.Context) ([]string, error) {
		p.clock.Awake()
		if w.now()-cachedAt >= cacheTTL {
			cachedAt = w.now()
		}
		trouble, at := w.troubleOf(p), cachedAt-lag
		switch trouble.how {
		case listFails:
			return nil, errors.New("no name server")
		case listEmpty:
			return nil, nil
		case listFixed:
			return trouble.answer, nil
		case listHangs:
			<-ctx.Done()
			return nil, ctx.Err()
		case listJumps:
			at = w.now() - pick(d, 0, d.upTo(maxAnswerAge), maxAnswerAge)
		case listCached:
			phase := pick(d, 0, maxAnswerAge/2)
			at = (w.now() + phase).Truncate(maxAnswerAge) - phase
		case listPinned:
			at = trouble.at
		}
		correct := w.answerAt(at)
		answer := correct
		if !p.isOperators {
			answer = trouble.falsify(d, p, correct)
		}
		w.recordAnswer(p, answer, len(answer) < len(correct))
		return answer, nil
	}
}

func (w *fleet) recordAnswer(p *pod, answer []string, isWrong bool) {
	if len(answer) < 3 { // too few to outvote a wrong clock
		p.clock.SetWall(0)
	}
	w.note(func() {
		if isWrong {
			p.misledAt = w.now()
		}
		for _, address := range answer {
			p.witness.answer, p.witness.namedAt[address] = answer, w.now()
		}
	})
}

// troubleOf returns the latest trouble that concerns a pod, or the zero value.
func (w *fleet) troubleOf(p *pod) listTrouble {
	for _, t := range slices.Backward(read(w.world, &w.troubles)) {
		if t.pods == nil || slices.Contains(t.pods, p) {
			return *t
		}
	}
	return listTrouble{}
}

func (w *fleet) spoilList(t *listTrouble) (mend func()) {
	w.note(func() { w.troubles = append(slices.Clone(w.troubles), t) })
	return func() {
		w.note(func() {
			w.troubles = slices.DeleteFunc(slices.Clone(w.troubles), func(other *listTrouble) bool { return other == t })
		})
	}
}
