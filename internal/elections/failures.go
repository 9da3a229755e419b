package elections

import (
	"container/list"
	"fmt"
	"sync"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
)

// electionFailures holds the elections and the keys of spreads that are failing in this process. They share one warning,
// since an outage of a database fails all of them at once.
type electionFailures struct {
	mu      sync.Mutex
	current list.List // of electionFailure, oldest first
}

type electionFailure struct {
	name string
	what string
	text string // of the error, from ShortErrorText
}

// AddFailure counts an election in the warning about failing elections, until remove is called. what says
// which part has failed, such as "its function has failed".
func (r *Reports) AddFailure(name, what string, err error) (remove func()) {
	// The Error method is the application's code. It runs here, so that it can never block Status and the probes.
	failure := electionFailure{name: name, what: what, text: ShortErrorText(err)}
	f := &r.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	element := f.current.PushBack(failure)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.current.Remove(element)
	}
}

// list returns one warning, or none.
func (f *electionFailures) list() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	count := f.current.Len()
	if count == 0 {
		return nil
	}
	last := f.current.Back().Value.(electionFailure)
	name, cause := check.Quote(last.name), last.what+": "+last.text
	if count == 1 {
		return []string{fmt.Sprintf("election %s is failing in this process: %s", name, cause)}
	}
	return []string{fmt.Sprintf("%d elections are failing in this process. The last was %s: %s", count, name, cause)}
}
