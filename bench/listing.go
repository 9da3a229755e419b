package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
)

// listingJob measures what it costs to read all locks: page by page on a replica, and at once with Discover.
const listingJob = "listing"

// pageLen is the length of a page of the lock service, and so of all pages here.
const pageLen = 1000

// A pager returns the names of the page after a name.
type pager func(ctx context.Context, n *quorumlock.Node, after string) ([]string, error)

// pagings are the ways to page. Each uses a replica of its own, so that it pays for building the index.
var pagings = []struct {
	key, where string
	page       pager
}{
	{"replica", "by ListAfter", replicaPage},
	{"churn", "by ListAfter, with a pair before each page", churnedPage},
	{"service", "by the lock service", servicePage},
}

func (b *bench) listing(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	b.timePaging(ctx)
	b.timeReads(ctx)
}

// timePaging notes a row for each size and each way to page.
func (b *bench) timePaging(ctx context.Context) {
	c, err := b.launch(ctx, quorumlockName, listingJob, order{})
	if err != nil {
		b.miss(listingJob, quorumlockName, err)
		return
	}
	defer c.end()
	held := 0
	for _, locks := range b.plan.listed {
		if _, err := c.ask(ctx, order{Do: "fill", ID: uint64(held), Locks: locks}); err != nil {
			b.miss(listingJob, quorumlockName, err)
			return
		}
		held = locks
		for i, p := range pagings {
			got, err := c.ask(ctx, order{Do: "list", ID: uint64(i), Locks: locks})
			b.note(row{Job: listingJob, System: quorumlockName, Locks: locks, Where: p.where, Values: got.Values}, err)
		}
	}
}

// listTurn pages through o.Locks locks in the way with the number o.ID.
func listTurn(ctx context.Context, s system, o order, values map[string]float64) error {
	q, ok := s.(*quorumlockSystem)
	if !ok {
		return errors.New("only for quorumlock")
	}
	heap := heapInUse()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	began := time.Now()
	used, _ := processorTime()
	seen, last := 0, ""
	for {
		names, err := pagings[o.ID].page(ctx, q.nodes[o.ID], last)
		if err != nil {
			return err
		}
		if len(names) == 0 {
			break
		}
		seen, last = seen+len(names), names[len(names)-1]
	}
	if seen != o.Locks {
		return fmt.Errorf("the pages had %d locks of %d", seen, o.Locks)
	}
	values["list_s"] = time.Since(began).Seconds()
	if now, ok := processorTime(); ok {
		values["processor_s"] = (now - used).Seconds()
	}
	runtime.ReadMemStats(&after)
	values["allocated_mb"] = float64(after.TotalAlloc-before.TotalAlloc) / 1e6
	if o.ID == 0 && o.Locks >= wantLocks { // a smaller index is lost in the noise
		values["index_bytes_per_lock"] = (heapInUse() - heap) / float64(o.Locks)
	}
	return nil
}

func replicaPage(ctx context.Context, n *quorumlock.Node, after string) (names []string, err error) {
	for l, err := range n.ListAfter(ctx, "", after) {
		if err != nil {
			return nil, err
		}
		if names = append(names, l.Name); len(names) == pageLen {
			break
		}
	}
	return names, nil
}

func churnedPage(ctx context.Context, n *quorumlock.Node, after string) ([]string, error) {
	h, err := n.Acquire(ctx, after+"+")
	if err == nil {
		err = h.Release(ctx)
	}
	if err != nil {
		return nil, err
	}
	return replicaPage(ctx, n, after)
}

// servicePage calls the handler in JSON, without a connection.
func servicePage(ctx context.Context, n *quorumlock.Node, after string) (names []string, err error) {
	body, err := json.Marshal(map[string]string{"after": after})
	if err != nil {
		return nil, err
	}
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/quorumlock.v1.LockService/List", bytes.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	allowAll := func(context.Context, remote.Access) error { return nil } // without a connection, the caller is not local
	remote.NewHandler(n, remote.HandlerOptions{Authorize: allowAll}).ServeHTTP(w, r)
	if w.Code != http.StatusOK {
		return nil, fmt.Errorf("status %d: %s", w.Code, w.Body)
	}
	var page struct{ Locks []struct{ Name string } }
	err = json.Unmarshal(w.Body.Bytes(), &page)
	for _, l := range page.Locks {
		names = append(names, l.Name)
	}
	return names, err
}

// listingFigures compare each size with the one before. The goal leaves room for the logarithm of sorting, and for caches.
func (rs *rows) listingFigures() (fs []figure) {
	for _, p := range pagings {
		var small *row
		for _, large := range rs.of(listingJob) {
			if large.Where != p.where {
				continue
			}
			if small != nil {
				goal := most(1.5 * float64(large.Locks) / float64(small.Locks))
				for _, v := range [][3]string{{"processor", "processor time", "processor_s"}, {"allocated", "allocation", "allocated_mb"}} {
					rs.over(&fs, fmt.Sprintf("listing_%s_%s_%d_vs_%d", p.key, v[0], large.Locks, small.Locks),
						fmt.Sprintf("%s to list %d locks %s, to %d", v[1], large.Locks, p.where, small.Locks), large.key(), v[2], small.key(), v[2], goal)
				}
			}
			small = large
		}
	}
	return fs
}
