// Package five opens five replicas in one process, over loopback, for the tests of
// the adapters.
package five

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

// Replicas is how many there are; the first is number 0.
const Replicas = 5

// Nodes are five replicas of one cluster.
type Nodes struct {
	options [Replicas]quorumlock.Options
	nodes   [Replicas]*quorumlock.Node
}

// Open opens them below dir and waits until all are ready. No session ends with its lease,
// however busy the machine is, unless change has it so.
func Open(ctx context.Context, dir string, change ...func(*quorumlock.Options)) (*Nodes, error) {
	members, err := ports.Members(Replicas)
	if err != nil {
		return nil, err
	}
	f := &Nodes{}
	for i := range Replicas {
		id := uint64(i + 1)
		f.options[i] = quorumlock.Options{
			ReplicaID: id, Address: members[id], Members: members, Dir: filepath.Join(dir, fmt.Sprint(id)),
			ElectionTimeout: 300 * time.Millisecond, SessionTTL: time.Hour,
		}
		for _, c := range change {
			c(&f.options[i])
		}
	}
	errs := make([]error, Replicas)
	var wg sync.WaitGroup
	for i := range Replicas {
		wg.Go(func() { errs[i] = f.Reopen(ctx, i) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Node returns one of them.
func (f *Nodes) Node(i int) *quorumlock.Node { return f.nodes[i] }

// Reopen opens one that is closed, and waits until it is ready.
func (f *Nodes) Reopen(ctx context.Context, i int) (err error) {
	if f.nodes[i], err = quorumlock.Open(f.options[i]); err != nil {
		return err
	}
	return f.nodes[i].Ready(ctx)
}

// Leader returns who leads the log, as most of the replicas believe, and -1 for
// nobody. Those that are closed have no say.
func (f *Nodes) Leader() int {
	votes := map[uint64]int{}
	for _, n := range f.nodes {
		s := n.Status()
		if leader := s.Groups[0].Leader; s.Err == nil && leader != 0 {
			if votes[leader]++; votes[leader] > Replicas/2 {
				return int(leader - 1)
			}
		}
	}
	return -1
}

// Close closes those that are open.
func (f *Nodes) Close() error {
	var wg sync.WaitGroup
	errs := make([]error, Replicas)
	for i, n := range f.nodes {
		if n != nil {
			wg.Go(func() { errs[i] = n.Close() })
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}
