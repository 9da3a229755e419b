package testcluster

import (
	"slices"
	"sync"
	"time"
)

// A List is a platform's list of instances, with its history. It is safe for concurrent use.
type List struct {
	mu      sync.Mutex
	history []listing // oldest first
	answer  func(*Node) ([]string, error)
}

type listing struct {
	at        time.Time
	addresses []string
}

func newList() *List { return &List{history: []listing{{at: time.Now()}}} }

// At returns the list as it was at a time.
func (l *List) At(at time.Time) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.history) - 1
	for i > 0 && l.history[i].at.After(at) {
		i--
	}
	return slices.Clone(l.history[i].addresses)
}

// Change replaces the list with what change makes of it.
func (l *List) Change(change func([]string) []string) {
	addresses := change(l.At(time.Now()))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.history = append(l.history, listing{time.Now(), addresses})
}

// AnswerWith makes Options.Discover return what answer does, or the present list again if answer is nil.
func (l *List) AnswerWith(answer func(asker *Node) ([]string, error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.answer = answer
}

func (l *List) answerTo(asker *Node) ([]string, error) {
	l.mu.Lock()
	answer := l.answer
	l.mu.Unlock()
	if answer != nil {
		return answer(asker)
	}
	return l.At(time.Now()), nil
}
