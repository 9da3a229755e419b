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

// Describe implements protocol.Reader.
func (t *Tier) Describe(ctx context.Context, name string) (info locktype.LockInfo, err error) {
	if err := check.ContextAndName(ctx, name); err != nil {
		return info, err
	}
	if !shard.IsFast(name) {
		return t.Reader.Describe(ctx, name)
	}
	err = t.ask(ctx, shard.SlotOf(name), func(c *client.SlotClient) error {
		info, err = c.Describe(ctx, name)
		return err
	})
	return info, err
}

// ListAfter implements protocol.Reader.
func (t *Tier) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	if !protocol.IsStale(ctx) && (shard.IsFast(prefix) || strings.HasPrefix(shard.FastPrefix, prefix)) {
		return t.list(ctx, prefix, after)
	}
	return t.Reader.ListAfter(ctx, prefix, after)
}

// Watch implements protocol.Reader.
func (t *Tier) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	if !shard.IsFast(prefix) {
		t.Reader.Watch(ctx, prefix, yield)
		return
	}
	for t.watch(ctx, prefix, yield) {
	}
}

// list is ListAfter where names of the tier may be among the locks.
func (t *Tier) list(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		var sources []iter.Seq2[locktype.LockInfo, error]
		if !shard.IsFast(prefix) {
			sources = append(sources, t.Reader.ListAfter(ctx, prefix, after))
		}
		slots, err := t.slotOwners(ctx)
		for _, s := range slots {
			if s.Owner == 0 { // then nothing is held in it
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

// listSlot is ListAfter for one slot. If the slot's client is retired for idleness just then, the next one goes on.
func (t *Tier) listSlot(ctx context.Context, slot int, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		last := after
		err := t.ask(ctx, slot, func(c *client.SlotClient) error {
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

// merge yields the locks of several lists in the order of their names.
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

// watch is Watch for names of the tier. It returns true if all is to be shown anew.
func (t *Tier) watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) (anew bool) {
	type told struct {
		locktype.Event
		err error
	}
	events := make(chan told)
	inner, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for slot := range shard.Slots {
		all.Go(func() {
			tell := func(e told) bool {
				select {
				case events <- e:
				case <-inner.Done():
				}
				return inner.Err() == nil
			}
			t.watchSlot(inner, slot, prefix, func(e locktype.Event, err error) bool { return tell(told{e, err}) })
		})
	}
	for synced := 0; ; {
		var e told
		select {
		case e = <-events:
		case <-ctx.Done():
			yield(locktype.Event{}, ctx.Err())
			return false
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

// watchSlot is Watch for one slot. A client of the slot is retired during a long outage, and then the next one goes on.
func (t *Tier) watchSlot(ctx context.Context, slot int, prefix string, yield func(locktype.Event, error) bool) {
	begun := false
	err := t.ask(ctx, slot, func(c *client.SlotClient) (ended error) {
		if begun && !yield(locktype.Event{Kind: locktype.EventMissed}, nil) {
			return nil
		}
		c.Watch(ctx, prefix, func(e locktype.Event, err error) bool {
			ended, begun = err, begun || err == nil
			return err == nil && yield(e, nil)
		})
		return ended
	})
	if err != nil {
		yield(locktype.Event{}, err)
	}
}

// askOwner asks the owner of a slot something. It has an election timeout to answer.
func askOwner[T any](ctx context.Context, t *Tier, slot int, q protocol.Query) (v T, err error) {
	ctx, cancel := t.holder.Clock.WithTimeout(ctx, t.holder.ElectionTimeout)
	defer cancel()
	err = t.ask(ctx, slot, func(c *client.SlotClient) (err error) {
		v, err = client.Ask[T](ctx, c.Conn, q)
		return err
	})
	return v, err
}

// Slots returns who owns the slots, and what the owners say of them.
func (t *Tier) Slots(ctx context.Context) ([]locktype.SlotInfo, error) {
	all, err := t.slotOwners(ctx)
	if err != nil {
		return nil, err
	}
	var asked sync.WaitGroup
	for i := range all {
		if s := &all[i]; s.Owner != 0 {
			asked.Go(func() {
				var own locktype.SlotInfo
				own, s.Err = askOwner[locktype.SlotInfo](ctx, t, s.Slot, protocol.Query{Kind: protocol.QuerySlot, Prefix: shard.FastPrefix})
				s.Names, s.Holds, s.Waits = own.Names, own.Holds, own.Waits
			})
		}
	}
	asked.Wait()
	return all, nil
}

// slotOwners returns who owns the slots.
func (t *Tier) slotOwners(ctx context.Context) ([]locktype.SlotInfo, error) {
	all := make([]locktype.SlotInfo, shard.Slots)
	for slot := range all {
		all[slot].Slot = slot
	}
	for l, err := range t.Reader.ListAfter(ctx, shard.SlotPrefix, "") {
		if err != nil {
			return nil, err
		}
		slot, err := strconv.Atoi(strings.TrimPrefix(l.Name, shard.SlotPrefix))
		if err == nil && slot >= 0 && slot < shard.Slots && len(l.Holders) > 0 {
			all[slot].Owner, all[slot].Since = l.Holders[0].Replica, l.Holders[0].AcquiredAt
		}
	}
	return all, nil
}
