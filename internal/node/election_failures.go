package node

import (
	"fmt"
	"sync"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
)

// electionFailures holds the elections and the keys of spreads that are failing in this process. They share one warning,
// since an outage of a database fails all of them at once.
type electionFailures struct {
	mu      sync.Mutex
	current map[*electionFailure]struct{}
	count   uint64 // of all reports so far
}

type electionFailure struct {
	name   string
	what   string
	err    error
	number uint64 // orders the reports
}

// ReportElectionFailure counts an election in the warning about failing elections, until remove is called. what says
// which part has failed, such as "its function has failed".
func (n *Node) ReportElectionFailure(name, what string, err error) (remove func()) {
	f := n.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.current == nil {
		f.current = make(map[*electionFailure]struct{})
	}
	f.count++
	failure := &electionFailure{name: name, what: what, err: err, number: f.count}
	f.current[failure] = struct{}{}
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.current, failure)
	}
}

// list returns one warning, or none.
func (f *electionFailures) list() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var last *electionFailure
	for failure := range f.current {
		if last == nil || failure.number > last.number {
			last = failure
		}
	}
	switch len(f.current) {
	case 0:
		return nil
	case 1:
		return []string{fmt.Sprintf("election %s is failing in this process: %s: %v", check.Quote(last.name), last.what, last.err)}
	}
	return []string{fmt.Sprintf("%d elections are failing in this process. The last was %s: %s: %v", len(f.current), check.Quote(last.name), last.what, last.err)}
}
