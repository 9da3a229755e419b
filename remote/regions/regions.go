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

// connectTimeout bounds one attempt to connect to a region. A caller that is still waiting then starts another attempt.
const connectTimeout = 3 * time.Second

// A Cluster is a function that connects to one region's cluster and returns the node to use for it. It is called when
// the region is first needed, and again after an error.
type Cluster func(ctx context.Context) (*quorumlock.Node, error)

// Node returns a Cluster for a region in which this process already has a node, either a replica or a client.
func Node(node *quorumlock.Node) Cluster {
	return func(context.Context) (*quorumlock.Node, error) { return node, nil }
}

// Connect returns a Cluster that connects to a region as a client. See remote.Connect.
//
// If o sets Identity or IdentityFile, the client takes over the locks of its previous process. Calls to the region then
// wait until that process's lease on the locks has run out. quorumlock.Node.Resumed on the region's node then returns
// those locks.
func Connect(o remote.Options) Cluster {
	return withResumeWait(func(ctx context.Context) (*quorumlock.Node, error) { return remote.Connect(ctx, o) })
}

// withResumeWait wraps connect so that a client that is resuming locks can wait longer than connectTimeout. connect
// must return the same errors as remote.Connect.
func withResumeWait(connect Cluster) Cluster {
	return func(ctx context.Context) (*quorumlock.Node, error) {
		node, err := connect(ctx)
		lifetime, ok := ctx.Value(lifetimeKey{}).(context.Context)
		if ok && errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, quorumlock.ErrNoQuorum) {
			// The region is reachable, and the client is waiting for the lease of its previous process to expire. That
			// may take hours, and every new attempt renews the old locks and restarts the wait. Attempts with a
			// deadline would therefore never finish. Restart the wait one last time, without a deadline.
			return connect(lifetime)
		}
		return node, err
	}
}

// lifetimeKey is the context key under which a connection attempt finds Regions.lifetime.
type lifetimeKey struct{}

// Regions routes each call to the cluster of the name's home region. It is safe for concurrent use.
type Regions struct {
	clusters     map[string]Cluster
	home         func(segment string) string
	nodes        sync.Map           // region name to *quorumlock.Node, once connected
	connectGroup singleflight.Group // allows one connection attempt per region at a time
	connecting   sync.Map           // set of regions whose Cluster function is running
	lifetime     context.Context    // canceled by Shutdown
	cancel       context.CancelFunc
}

// New returns a Regions for the given clusters, keyed by region name. It connects lazily, so no region needs to be
// reachable yet.
//
// The home function maps the first segment of a name (the part before its first slash, or the whole name) to a region.
// If it is nil, the segment is the region: "eu/invoice/4711" belongs to "eu". The function must return the same region
// in every process and must never change. Otherwise a lock can have a holder in each of two regions.
//
// A leading quorumlock.FastPrefix is skipped: "fast/eu/thumbnail/812" belongs to "eu".
func New(clusters map[string]Cluster, home func(segment string) string) *Regions {
	if home == nil {
		home = func(segment string) string { return segment }
	}
	r := &Regions{clusters: maps.Clone(clusters), home: home}
	r.lifetime, r.cancel = context.WithCancel(context.Background())
	return r
}

// Node returns the node of the names' home region. Use it for anything that Regions has no method for, such as package
// election, the packages under adapters/ (which implement other libraries' lock interfaces), OpenSession and Watch.
// Node waits until the region has been reached once. If ctx is done first, the error matches both ctx's error and
// quorumlock.ErrNoQuorum. If a name has no known region, or the names belong to different regions, the error matches
// quorumlock.ErrInvalid.
func (r *Regions) Node(ctx context.Context, names ...string) (*quorumlock.Node, error) {
	if len(names) == 0 {
		return nil, &quorumlock.InvalidError{What: "names", Value: "no name given", Rule: "must be at least one"}
	}
	region, err := r.homeRegion(names[0])
	if err != nil {
		return nil, err
	}
	for _, name := range names[1:] {
		other, err := r.homeRegion(name)
		if err != nil {
			return nil, err
		}
		if other != region {
			return nil, &quorumlock.InvalidError{What: "names", Value: fmt.Sprintf("%.100q and %.100q", names[0], name),
				Rule: fmt.Sprintf("must belong to the same region, but belong to %q and %q", region, other)}
		}
	}
	n, err := r.node(ctx, region)
	return n, wrapRegionError(region, err)
}

func (r *Regions) homeRegion(name string) (string, error) {
	segment, _, _ := strings.Cut(strings.TrimPrefix(name, quorumlock.FastPrefix), "/")
	region := r.home(segment)
	if r.clusters[region] == nil {
		return "", &quorumlock.InvalidError{What: "name", Value: fmt.Sprintf("%.100q", name),
			Rule: fmt.Sprintf("must belong to one of the regions %q, but maps to %.100q", slices.Sorted(maps.Keys(r.clusters)), region)}
	}
	return region, nil
}

// node returns the node of a region. It starts or joins connection attempts until one succeeds, one fails with an error
// other than a timeout, or ctx is done.
func (r *Regions) node(ctx context.Context, region string) (*quorumlock.Node, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	reason := "no answer yet, or the client still waits to take over the locks of its former process"
	for {
		if n, ok := r.nodes.Load(region); ok {
			return n.(*quorumlock.Node), nil
		}
		select {
		case c := <-r.connectGroup.DoChan(region, func() (any, error) { return r.connect(region) }):
			switch {
			case c.Err == nil:
				return c.Val.(*quorumlock.Node), nil
			case !errors.Is(c.Err, context.DeadlineExceeded):
				return nil, c.Err
			}
			reason = c.Err.Error()
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w: %s", quorumlock.ErrNoQuorum, ctx.Err(), reason)
		}
	}
}

// connect makes one attempt to connect to a region. It does not use any caller's context, so the attempt can outlast a
// caller with a short deadline and benefit the next call.
func (r *Regions) connect(region string) (any, error) {
	if n, ok := r.nodes.Load(region); ok {
		return n, nil
	}
	r.connecting.Store(region, nil)
	defer r.connecting.Delete(region)
	ctx, cancel := context.WithTimeout(r.lifetime, connectTimeout)
	defer cancel()
	n, err := r.clusters[region](context.WithValue(ctx, lifetimeKey{}, r.lifetime))
	switch {
	case err == nil:
		r.nodes.Store(region, n)
		return n, nil
	case r.lifetime.Err() != nil:
		return nil, quorumlock.ErrClosed
	}
	return nil, err
}

// Acquire calls quorumlock.Node.Acquire in the name's home region. Like the other methods, it can also return the
// errors of Regions.Node.
func (r *Regions) Acquire(ctx context.Context, name string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	return r.AcquireAll(ctx, []string{name}, opts...)
}

// TryAcquire calls quorumlock.Node.TryAcquire in the name's home region.
func (r *Regions) TryAcquire(ctx context.Context, name string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	return r.TryAcquireAll(ctx, []string{name}, opts...)
}

// AcquireAll calls quorumlock.Node.AcquireAll in the names' home region. All names must belong to the same region.
func (r *Regions) AcquireAll(ctx context.Context, names []string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	n, err := r.Node(ctx, names...)
	if err != nil {
		return nil, err
	}
	return n.AcquireAll(ctx, names, opts...)
}

// TryAcquireAll calls quorumlock.Node.TryAcquireAll in the names' home region. All names must belong to the same
// region.
func (r *Regions) TryAcquireAll(ctx context.Context, names []string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	n, err := r.Node(ctx, names...)
	if err != nil {
		return nil, err
	}
	return n.TryAcquireAll(ctx, names, opts...)
}

// Do calls quorumlock.Node.Do in the name's home region.
func (r *Regions) Do(ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error, opts ...quorumlock.AcquireOption) error {
	n, err := r.Node(ctx, name)
	if err != nil {
		return err
	}
	return n.Do(ctx, name, fn, opts...)
}

// Describe calls quorumlock.Node.Describe in the name's home region.
func (r *Regions) Describe(ctx context.Context, name string) (quorumlock.LockInfo, error) {
	n, err := r.Node(ctx, name)
	if err != nil {
		return quorumlock.LockInfo{}, err
	}
	return n.Describe(ctx, name)
}

// ClaimTick calls quorumlock.Node.ClaimTick in the home region of the job's name.
func (r *Regions) ClaimTick(ctx context.Context, job string, tick int64) (bool, error) {
	n, err := r.Node(ctx, job)
	if err != nil {
		return false, err
	}
	return n.ClaimTick(ctx, job, tick)
}

// ClaimTime calls quorumlock.Node.ClaimTime in the home region of the job's name.
func (r *Regions) ClaimTime(ctx context.Context, job string, planned time.Time) (bool, error) {
	n, err := r.Node(ctx, job)
	if err != nil {
		return false, err
	}
	return n.ClaimTime(ctx, job, planned)
}

// List calls quorumlock.Node.List in one region if prefix has a slash, and otherwise in all regions concurrently. The
// locks of each region are yielded in name order. If some regions do not respond before ctx is done, List yields the
// locks of all the others, and then one error that names each missing region. So give ctx a deadline.
func (r *Regions) List(ctx context.Context, prefix string) iter.Seq2[quorumlock.LockInfo, error] {
	return func(yield func(quorumlock.LockInfo, error) bool) {
		regions, err := slices.Sorted(maps.Keys(r.clusters)), checkCtx(ctx)
		if strings.Contains(strings.TrimPrefix(prefix, quorumlock.FastPrefix), "/") && err == nil {
			regions = make([]string, 1)
			regions[0], err = r.homeRegion(prefix)
		}
		if err != nil {
			yield(quorumlock.LockInfo{}, err)
			return
		}
		ctx, stop := context.WithCancel(ctx)
		found := make(chan quorumlock.LockInfo)
		go func() {
			defer close(found)
			err = forEachRegion(regions, func(region string) error { return r.list(ctx, region, prefix, found) })
		}()
		defer func() {
			stop()
			for range found { // drain until every goroutine has exited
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

// Shutdown calls quorumlock.Node.Shutdown concurrently on the nodes of all regions, including nodes passed to New. A
// region that does not respond delays no other region, and is named in the error. If ctx is done while a region's
// Cluster function is still running, the node that it returns is closed in the background.
func (r *Regions) Shutdown(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	r.cancel()
	return forEachRegion(slices.Sorted(maps.Keys(r.clusters)), func(region string) error { return r.shutdown(ctx, region) })
}

// shutdown shuts down the node of one region, once any connection attempt in progress has returned.
func (r *Regions) shutdown(ctx context.Context, region string) error {
	var giveUp <-chan struct{}
	if _, connecting := r.connecting.Load(region); connecting { // its Cluster function may be slow, or may itself be calling Shutdown
		giveUp = ctx.Done()
	}
	done := make(chan error, 1)
	go func() {
		// This goroutine waits for a connection attempt in progress even if ctx is done and shutdown has returned, so
		// that the resulting node is still shut down. r.node may instead start a new attempt. That is harmless, because
		// its context, r.lifetime, is already canceled.
		n, err := r.node(context.WithoutCancel(ctx), region)
		if err != nil {
			done <- nil // the region was never connected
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

// forEachRegion calls do concurrently for each region, and joins the errors, each prefixed with its region.
func forEachRegion(regions []string, do func(region string) error) error {
	errs := make([]error, len(regions))
	var wg sync.WaitGroup
	for i, region := range regions {
		wg.Go(func() { errs[i] = wrapRegionError(region, do(region)) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func wrapRegionError(region string, err error) error {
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
