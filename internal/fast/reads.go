package fast

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// Describe returns the state of a lock. Fast locks are partitioned into slots, each held in the memory of one replica,
// so for a fast lock it queries the slot's owner. Other locks are in the strict (Raft-replicated) tier, which t.Reader
// reads.
func (t *Tier) Describe(ctx context.Context, name string) (info locktype.LockInfo, err error) {
	if err := check.ContextAndName(ctx, name); err != nil {
		return info, err
	}
	if !shard.IsFast(name) {
		return t.Reader.Describe(ctx, name)
	}
	err = t.withClientRetrying(ctx, shard.SlotOf(name), func(c *client.SlotClient) error {
		info, err = c.Describe(ctx, name)
		return err
	})
	return info, err
}

// ListAfter lists the locks whose names start with prefix and sort later than the name after. If ctx requests a stale
// (non-linearizable) read, the list omits the fast tier.
func (t *Tier) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	if !protocol.StaleAllowed(ctx) && (shard.IsFast(prefix) || strings.HasPrefix(shard.FastPrefix, prefix)) {
		return t.listMerged(ctx, prefix, after)
	}
	return t.Reader.ListAfter(ctx, prefix, after)
}

// Watch streams the events of the locks with a prefix. It covers fast locks only if the prefix starts with
// shard.FastPrefix.
func (t *Tier) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	if !shard.IsFast(prefix) {
		t.Reader.Watch(ctx, prefix, yield)
		return
	}
	for t.watchAllSlots(ctx, prefix, yield) {
	}
}

// listMerged implements ListAfter for a prefix that may match fast names. It merges the lists of all slots with that of
// the strict tier.
func (t *Tier) listMerged(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		var sources []iter.Seq2[locktype.LockInfo, error]
		if !shard.IsFast(prefix) {
			sources = append(sources, t.Reader.ListAfter(ctx, prefix, after))
		}
		slots, err := t.slotOwners(ctx)
		for _, s := range slots {
			if s.Owner == 0 { // a slot without an owner has no locks
				continue
			}
			sources = append(sources, t.listSlot(ctx, s.Slot, prefix, after))
		}
		if err != nil {
			yield(locktype.LockInfo{}, err)
			return
		}
		merge(sources, yield)
	}
}

// listSlot implements ListAfter for one slot. If the slot's client is closed as idle meanwhile, a new client continues
// the list.
func (t *Tier) listSlot(ctx context.Context, slot int, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		last := after
		err := t.withClientRetrying(ctx, slot, func(c *client.SlotClient) error {
			for l, err := range c.ListAfter(ctx, prefix, last) {
				if err != nil || !yield(l, nil) {
					return err
				}
				last = l.Name
			}
			return nil
		})
		if err != nil {
			yield(locktype.LockInfo{}, err)
		}
	}
}

// merge merges several sorted lists of locks, and yields the locks in name order.
func merge(sources []iter.Seq2[locktype.LockInfo, error], yield func(locktype.LockInfo, error) bool) {
	type source struct {
		first locktype.LockInfo
		next  func() (locktype.LockInfo, error, bool)
	}
	var all []source
	pull := func(s source) (err error) {
		var ok bool
		if s.first, err, ok = s.next(); ok && err == nil {
			all = append(all, s)
		}
		return err
	}
	var err error
	for _, list := range sources {
		next, stop := iter.Pull2(list)
		defer stop()
		err = cmp.Or(err, pull(source{next: next}))
	}
	for err == nil && len(all) > 0 {
		i := 0
		for k := range all {
			if all[k].first.Name < all[i].first.Name {
				i = k
			}
		}
		least := all[i]
		all = slices.Delete(all, i, i+1)
		if !yield(least.first, nil) {
			return
		}
		err = pull(least)
	}
	if err != nil {
		yield(locktype.LockInfo{}, err)
	}
}

// watchAllSlots merges the watches of all slots. It returns true if events were missed and the watch must restart with
// a new snapshot.
func (t *Tier) watchAllSlots(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) (restart bool) {
	type result struct {
		locktype.Event
		err error
	}
	events := make(chan result)
	inner, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for slot := range shard.Slots {
		wg.Go(func() {
			t.watchSlot(inner, slot, prefix, func(e locktype.Event, err error) bool {
				select {
				case events <- result{e, err}:
				case <-inner.Done():
				}
				return inner.Err() == nil
			})
		})
	}
	for synced := 0; ; {
		var e result
		select {
		case e = <-events:
		case <-ctx.Done():
			e.err = ctx.Err()
		}
		switch {
		case e.err != nil:
			yield(locktype.Event{}, e.err)
			return false
		case e.Kind == locktype.EventSynced:
			if synced++; synced < shard.Slots {
				continue
			}
		}
		if !yield(e.Event, nil) {
			return false
		}
		if e.Kind == locktype.EventMissed {
			return true
		}
	}
}

// watchSlot implements Watch for one slot. A long outage closes the slot's client. withClientRetrying then calls the
// function again with a new client, and the watch reports EventMissed and continues.
func (t *Tier) watchSlot(ctx context.Context, slot int, prefix string, yield func(locktype.Event, error) bool) {
	started := false
	err := t.withClientRetrying(ctx, slot, func(c *client.SlotClient) (watchErr error) {
		if started && !yield(locktype.Event{Kind: locktype.EventMissed}, nil) {
			return nil
		}
		c.Watch(ctx, prefix, func(e locktype.Event, err error) bool {
			watchErr, started = err, started || err == nil
			return err == nil && yield(e, nil)
		})
		return watchErr
	})
	if err != nil {
		yield(locktype.Event{}, err)
	}
}

// queryOwner sends a query to the owner of a slot, and waits up to an election timeout for the response.
func queryOwner[T any](ctx context.Context, t *Tier, slot int, q protocol.Query) (v T, err error) {
	ctx, cancel := t.strictManager.Clock.WithTimeout(ctx, t.strictManager.ElectionTimeout)
	defer cancel()
	err = t.withClientRetrying(ctx, slot, func(c *client.SlotClient) (err error) {
		v, err = client.Query[T](ctx, c.Conn, q)
		return err
	})
	return v, err
}

// Slots returns the owner of each slot, with the usage counts that the owner reports.
func (t *Tier) Slots(ctx context.Context) ([]locktype.SlotInfo, error) {
	all, err := t.slotOwners(ctx)
	if err != nil {
		return nil, err
	}
	var wg sync.WaitGroup
	for i := range all {
		if s := &all[i]; s.Owner != 0 {
			wg.Go(func() {
				var reported locktype.SlotInfo
				reported, s.Err = queryOwner[locktype.SlotInfo](ctx, t, s.Slot, protocol.Query{Kind: protocol.QuerySlot, Prefix: shard.FastPrefix})
				s.Names, s.Holds, s.Waits = reported.Names, reported.Holds, reported.Waits
			})
		}
	}
	wg.Wait()
	return all, nil
}

// slotOwners returns the owner of each slot. A replica owns a slot by holding a Raft-replicated lock whose name is a
// fixed prefix followed by the slot's number.
func (t *Tier) slotOwners(ctx context.Context) ([]locktype.SlotInfo, error) {
	all := make([]locktype.SlotInfo, shard.Slots)
	for slot := range all {
		all[slot].Slot = slot
	}
	for l, err := range t.Reader.ListAfter(ctx, shard.OwnershipLockPrefix, "") {
		if err != nil {
			return nil, err
		}
		slot, err := strconv.Atoi(strings.TrimPrefix(l.Name, shard.OwnershipLockPrefix))
		if err == nil && slot >= 0 && slot < shard.Slots && len(l.Holders) > 0 {
			all[slot].Owner, all[slot].Since = l.Holders[0].Replica, l.Holders[0].AcquiredAt
		}
	}
	return all, nil
}
