package regions

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/remote"
)

// connectTime bounds one attempt to reach a region. Callers who wait for longer make the next one.
const connectTime = 3 * time.Second

// A Cluster returns a node of one region's cluster. It is called when the region is first needed, and again after an error.
type Cluster func(ctx context.Context) (*quorumlock.Node, error)

// Node is for a region to which this process has a node already: its own replica, or a client.
func Node(node *quorumlock.Node) Cluster {
	return func(context.Context) (*quorumlock.Node, error) { return node, nil }
}

// Connect is for a region to which this process is a client. See remote.Connect. With an identity, the first calls wait until
// the former process cannot rely on its locks, which are then in quorumlock.Node.Resumed of the region's node.
func Connect(o remote.Options) Cluster {
	return resuming(func(ctx context.Context) (*quorumlock.Node, error) { return remote.Connect(ctx, o) })
}

// resuming lets connect, whose errors are those of remote.Connect, outlast the deadline of an attempt.
func resuming(connect Cluster) Cluster {
	return func(ctx context.Context) (*quorumlock.Node, error) {
		node, err := connect(ctx)
		open, ok := ctx.Value(openKey{}).(context.Context)
		if ok && errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, quorumlock.ErrNoQuorum) {
			// The region answers, and the client waits out the lease of its former process. That may take hours, and each
			// attempt renews the former locks and waits anew. So this one has no deadline.
			return connect(open)
		}
		return node, err
	}
}

// openKey is the key of the context that ends with the Regions, in that of an attempt to connect.
type openKey struct{}

// Regions are the clusters of several regions, as one. They are safe for concurrent use.
type Regions struct {
	clusters   map[string]Cluster
	home       func(first string) string
	nodes      sync.Map // by region, once there is one
	connecting singleflight.Group
	attempts   sync.Map // the regions whose Cluster is being called
	open       context.Context
	end        context.CancelFunc
}

// New returns the clusters of several regions as one. It does not connect to any, and so needs none to answer.
//
// home returns the region of all names that begin with first and a slash, and of the name first itself. With a nil
// home, first is the region: "eu/invoice/4711" is at home in "eu". home must return the same region in every process, for
// ever. Otherwise a lock can have a holder in each of two regions.
//
// In names of the fast tier, first follows quorumlock.FastPrefix: "fast/eu/thumbnail/812" is at home in "eu".
func New(clusters map[string]Cluster, home func(first string) string) *Regions {
	if home == nil {
		home = func(first string) string { return first }
	}
	r := &Regions{clusters: maps.Clone(clusters), home: home}
	r.open, r.end = context.WithCancel(context.Background())
	return r
}

// Node returns the node of the region in which names are at home. It is for what Regions has no method for: package
// election, the adapters, OpenSession, Watch. Node waits until the region was reached once. If ctx ends first, the error
// matches ctx's error and quorumlock.ErrNoQuorum. Names with no home, or with two, are an error matching
// quorumlock.ErrInvalid.
func (r *Regions) Node(ctx context.Context, names ...string) (*quorumlock.Node, error) {
	if len(names) == 0 {
		return nil, &quorumlock.InvalidError{What: "names", Value: "no name given", Rule: "must be at least one"}
	}
	region, err := r.homeOf(names[0])
	if err != nil {
		return nil, err
	}
	for _, name := range names[1:] {
		other, err := r.homeOf(name)
		if err != nil {
			return nil, err
		}
		if other != region {
			return nil, &quorumlock.InvalidError{What: "names", Value: fmt.Sprintf("%.100q and %.100q", names[0], name),
				Rule: fmt.Sprintf("must have one home, and are at home in %q and %q", region, other)}
		}
	}
	n, err := r.node(ctx, region)
	return n, in(region, err)
}

func (r *Regions) homeOf(name string) (string, error) {
	first, _, _ := strings.Cut(strings.TrimPrefix(name, quorumlock.FastPrefix), "/")
	region := r.home(first)
	if r.clusters[region] == nil {
		return "", &quorumlock.InvalidError{What: "name", Value: fmt.Sprintf("%.100q", name),
			Rule: fmt.Sprintf("must be at home in one of %q, and is in %.100q", slices.Sorted(maps.Keys(r.clusters)), region)}
	}
	return region, nil
}

func (r *Regions) node(ctx context.Context, region string) (*quorumlock.Node, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	why := "no answer yet, or the client still waits to take over the locks of its former process"
	for {
		if n, ok := r.nodes.Load(region); ok {
			return n.(*quorumlock.Node), nil
		}
		select {
		case c := <-r.connecting.DoChan(region, func() (any, error) { return r.connect(region) }):
			switch {
			case c.Err == nil:
				return c.Val.(*quorumlock.Node), nil
			case !errors.Is(c.Err, context.DeadlineExceeded):
				return nil, c.Err
			}
			why = c.Err.Error()
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w: %s", quorumlock.ErrNoQuorum, ctx.Err(), why)
		}
	}
}

// connect connects on no one caller's ctx: one that is too short for a connection is long enough for the next call.
func (r *Regions) connect(region string) (any, error) {
	if n, ok := r.nodes.Load(region); ok {
		return n, nil
	}
	r.attempts.Store(region, nil)
	defer r.attempts.Delete(region)
	ctx, cancel := context.WithTimeout(r.open, connectTime)
	defer cancel()
	n, err := r.clusters[region](context.WithValue(ctx, openKey{}, r.open))
	switch {
	case err == nil:
		r.nodes.Store(region, n)
		return n, nil
	case r.open.Err() != nil:
		return nil, quorumlock.ErrClosed
	}
	return nil, err
}

// Acquire is quorumlock.Node.Acquire in the region of the name. The errors of all methods are those of Node too.
func (r *Regions) Acquire(ctx context.Context, name string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	return r.AcquireAll(ctx, []string{name}, opts...)
}

// TryAcquire is quorumlock.Node.TryAcquire in the region of the name.
func (r *Regions) TryAcquire(ctx context.Context, name string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	return r.TryAcquireAll(ctx, []string{name}, opts...)
}

// AcquireAll is quorumlock.Node.AcquireAll in the region of the names. They must all be at home in one.
func (r *Regions) AcquireAll(ctx context.Context, names []string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	n, err := r.Node(ctx, names...)
	if err != nil {
		return nil, err
	}
	return n.AcquireAll(ctx, names, opts...)
}

// TryAcquireAll is quorumlock.Node.TryAcquireAll in the region of the names. They must all be at home in one.
func (r *Regions) TryAcquireAll(ctx context.Context, names []string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	n, err := r.Node(ctx, names...)
	if err != nil {
		return nil, err
	}
	return n.TryAcquireAll(ctx, names, opts...)
}

// Do is quorumlock.Node.Do in the region of the name.
func (r *Regions) Do(ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error, opts ...quorumlock.AcquireOption) error {
	n, err := r.Node(ctx, name)
	if err != nil {
		return err
	}
	return n.Do(ctx, name, fn, opts...)
}

// Describe is quorumlock.Node.Describe in the region of the name.
func (r *Regions) Describe(ctx context.Context, name string) (quorumlock.LockInfo, error) {
	n, err := r.Node(ctx, name)
	if err != nil {
		return quorumlock.LockInfo{}, err
	}
	return n.Describe(ctx, name)
}

// ClaimTick is quorumlock.Node.ClaimTick in the region of the job's name.
func (r *Regions) ClaimTick(ctx context.Context, job string, tick int64) (bool, error) {
	n, err := r.Node(ctx, job)
	if err != nil {
		return false, err
	}
	return n.ClaimTick(ctx, job, tick)
}

// ClaimTime is quorumlock.Node.ClaimTime in the region of the job's name.
func (r *Regions) ClaimTime(ctx context.Context, job string, planned time.Time) (bool, error) {
	n, err := r.Node(ctx, job)
	if err != nil {
		return false, err
	}
	return n.ClaimTime(ctx, job, planned)
}

// List is quorumlock.Node.List in one region if prefix has a slash, and otherwise in all of them at once. The
// locks of each region come in the order of their names. If regions do not answer before ctx ends, the locks of all
// others come first, and then one error that names each region that is missing. So give ctx a deadline.
func (r *Regions) List(ctx context.Context, prefix string) iter.Seq2[quorumlock.LockInfo, error] {
	return func(yield func(quorumlock.LockInfo, error) bool) {
		regions, err := slices.Sorted(maps.Keys(r.clusters)), checkCtx(ctx)
		if strings.Contains(strings.TrimPrefix(prefix, quorumlock.FastPrefix), "/") && err == nil {
			regions = make([]string, 1)
			regions[0], err = r.homeOf(prefix)
		}
		if err != nil {
			yield(quorumlock.LockInfo{}, err)
			return
		}
		ctx, stop := context.WithCancel(ctx)
		found := make(chan quorumlock.LockInfo)
		go func() {
			defer close(found)
			err = each(regions, func(region string) error { return r.list(ctx, region, prefix, found) })
		}()
		defer func() {
			stop()
			for range found { // until no goroutine of the list is left
			}
		}()
		for info := range found {
			if !yield(info, nil) {
				return
			}
		}
		if err != nil {
			yield(quorumlock.LockInfo{}, err)
		}
	}
}

func (r *Regions) list(ctx context.Context, region, prefix string, found chan<- quorumlock.LockInfo) error {
	n, err := r.node(ctx, region)
	if err != nil {
		return err
	}
	for info, err := range n.List(ctx, prefix) {
		if err != nil {
			return err
		}
		found <- info
	}
	return nil
}

// Shutdown is quorumlock.Node.Shutdown of the nodes of all regions at once, those given to New included. A region
// that does not answer delays no other, and is named in the error. If ctx ends while the Cluster of a region is still running, the
// node that it returns is closed in the background.
func (r *Regions) Shutdown(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	r.end()
	return each(slices.Sorted(maps.Keys(r.clusters)), func(region string) error { return r.shutdown(ctx, region) })
}

func (r *Regions) shutdown(ctx context.Context, region string) error {
	var giveUp <-chan struct{}
	if _, connecting := r.attempts.Load(region); connecting { // its Cluster may be slow to return, or be the caller
		giveUp = ctx.Done()
	}
	done := make(chan error, 1)
	go func() {
		n, err := r.node(context.WithoutCancel(ctx), region) // a new attempt gets a ctx that has ended
		if err != nil {
			done <- nil // there never was a node
			return
		}
		done <- n.Shutdown(ctx)
	}()
	select {
	case err := <-done:
		return err
	case <-giveUp:
		return fmt.Errorf("still connecting: %w", ctx.Err())
	}
}

// each does something in all regions at once, and names those where it fails.
func each(regions []string, do func(region string) error) error {
	errs := make([]error, len(regions))
	var all sync.WaitGroup
	for i, region := range regions {
		all.Go(func() { errs[i] = in(region, do(region)) })
	}
	all.Wait()
	return errors.Join(errs...)
}

func in(region string, err error) error {
	if err != nil {
		err = fmt.Errorf("region %q: %w", region, err)
	}
	return err
}

func checkCtx(ctx context.Context) error {
	if ctx == nil {
		return &quorumlock.InvalidError{What: "ctx", Value: "nil", Rule: "must not be nil"}
	}
	return nil
}
