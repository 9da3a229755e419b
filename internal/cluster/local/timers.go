package local

import (
	"container/heap"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// timers are when the times that run are over, as this replica counts: from when
// it applied what began them. Every replica keeps one; the leader's is acted on.
type timers struct {
	at   map[lockfsm.TimerID]*timer
	next timerHeap
}

type timer struct {
	id    lockfsm.TimerID
	at    time.Time
	place int // in the heap
}

// when tells when a time is over.
func (a *timers) when(id lockfsm.TimerID) (at time.Time, ok bool) {
	if x := a.at[id]; x != nil {
		return x.at, true
	}
	return time.Time{}, false
}

// begin notes that a time is over at a moment. Once noted it stays as it is.
func (a *timers) begin(id lockfsm.TimerID, at time.Time) {
	if a.at == nil {
		a.at = make(map[lockfsm.TimerID]*timer)
	}
	if a.at[id] == nil {
		x := &timer{id: id, at: at}
		a.at[id] = x
		heap.Push(&a.next, x)
	}
}

// postpone moves the end of a time that still runs.
func (a *timers) postpone(id lockfsm.TimerID, at time.Time) {
	if x := a.at[id]; x != nil {
		x.at = at
		heap.Fix(&a.next, x.place)
	}
}

// end forgets a time.
func (a *timers) end(id lockfsm.TimerID) {
	if x := a.at[id]; x != nil {
		heap.Remove(&a.next, x.place)
		delete(a.at, id)
	}
}

// keep makes the timers those of a state whose making was not seen: what runs there
// and was not noted begins now, which is late and never early.
func (a *timers) keep(running map[lockfsm.TimerID]time.Duration, now time.Time) {
	for id := range a.at {
		if _, ok := running[id]; !ok {
			a.end(id)
		}
	}
	for id, d := range running {
		a.begin(id, now.Add(d))
	}
}

// due returns what is over, at most so many. It stays noted until the log says that
// it ended.
func (a *timers) due(now time.Time, most int) (over []lockfsm.TimerID) {
	// A heap's children are no earlier than their parent.
	look := []int{0}
	for len(look) > 0 && len(over) < most {
		i := look[0]
		look = look[1:]
		if i < len(a.next) && !now.Before(a.next[i].at) {
			over = append(over, a.next[i].id)
			look = append(look, 2*i+1, 2*i+2)
		}
	}
	return over
}

// timerHeap is a heap of them, the earliest first.
type timerHeap []*timer

func (a timerHeap) Len() int { return len(a) }

func (a timerHeap) Less(i, j int) bool { return a[i].at.Before(a[j].at) }

func (a timerHeap) Swap(i, j int) {
	a[i], a[j] = a[j], a[i]
	a[i].place, a[j].place = i, j
}

func (a *timerHeap) Push(x any) {
	p := x.(*timer)
	p.place = len(*a)
	*a = append(*a, p)
}

func (a *timerHeap) Pop() any {
	old := *a
	x := old[len(old)-1]
	old[len(old)-1] = nil
	*a = old[:len(old)-1]
	return x
}
