package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// A podSet plays Kubernetes for the pods of one application, each of which is a process. It lists a pod from before its
// start until after its exit. The embedded cluster has the pods that are not deleted, and its members are the list.
type podSet struct {
	*cluster
	system string
	keys   int
	period time.Duration // of the jobs of cronName
	lastID uint64

	mu       sync.Mutex                    // deleted pods stop in the background
	counters map[uint64]map[string]float64 // the last reading of each pod, also of those that are gone
	history  termHistory
}

// listFile has the discovery list, in the directory that all pods of a set share.
const listFile = "list"

func (b *bench) newPodSet(system string, size spreadSize) (*podSet, error) {
	if b.built.lean.err != nil {
		return nil, b.built.lean.err
	}
	dir := filepath.Join(b.dir, fmt.Sprint(system, "-", size.pods))
	s := &podSet{
		cluster: &cluster{program: b.built.lean.path, dir: dir, members: make(map[uint64]string), child: make(map[uint64]*child)},
		system:  system, keys: size.keys, counters: make(map[uint64]map[string]float64),
	}
	return s, os.MkdirAll(dir, 0o700)
}

// add starts n pods at once, and returns when they are ready.
func (s *podSet) add(ctx context.Context, n int) error {
	addresses, err := freeAddresses(n)
	if err != nil {
		return err
	}
	added := &cluster{members: make(map[uint64]string), child: make(map[uint64]*child)}
	for _, address := range addresses {
		s.lastID++
		if err := s.begin(s.lastID, s.dir); err != nil {
			return err
		}
		added.members[s.lastID] = address
		added.child[s.lastID] = s.child[s.lastID]
	}
	if err := s.changeList(func() { maps.Copy(s.members, added.members) }); err != nil {
		return err
	}
	if _, err := added.askAll(ctx, func(id uint64) order {
		return order{Do: "start", System: s.system, ID: id, Members: added.members, Dir: s.dir, Locks: s.keys, For: s.period}
	}); err != nil {
		return err
	}
	_, err = added.askAll(ctx, func(uint64) order { return order{Do: "pod ready"} })
	return err
}

// changeList calls change, and publishes the members as the discovery list.
func (s *podSet) changeList(change func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	path := filepath.Join(s.dir, listFile)
	list := strings.Join(slices.Sorted(maps.Values(s.members)), "\n")
	if err := os.WriteFile(path+".new", []byte(list), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path) // no pod reads half a list
}

// deleteAfter stops pods in the background, after a delay. The returned function waits until they have exited.
func (s *podSet) deleteAfter(ctx context.Context, ids []uint64, delay time.Duration) (stopped func() error) {
	errs := make([]error, len(ids))
	var stops sync.WaitGroup
	for i, id := range ids {
		pod := s.child[id]
		delete(s.child, id)
		stops.Go(func() {
			wait(ctx, delay)
			err := s.read(ctx, id, pod, "pod stop")
			pod.end()
			errs[i] = errors.Join(err, s.changeList(func() { delete(s.members, id) }))
		})
	}
	return func() error {
		stops.Wait()
		return errors.Join(errs...)
	}
}

// crash kills a pod. What the pod did after the last call of collect is not counted.
func (s *podSet) crash(id uint64) {
	at, reap := s.kill(id)
	s.history.endAll(id, at)
	reap()
}

// leading returns how many keys run on each pod.
func (s *podSet) leading(ctx context.Context) (map[uint64]int, error) {
	got, err := s.askAll(ctx, func(uint64) order { return order{Do: "pod leading"} })
	counts := make(map[uint64]int)
	for id, values := range got {
		counts[id] = int(values["leading"])
	}
	return counts, err
}

// collect reads the counters and the new terms of every pod.
func (s *podSet) collect(ctx context.Context) error {
	for id, pod := range s.child {
		if err := s.read(ctx, id, pod, "pod report"); err != nil {
			return err
		}
	}
	return nil
}

// read gives a pod an order that it answers with a report, and keeps that report.
func (s *podSet) read(ctx context.Context, id uint64, pod *child, do string) error {
	r, err := pod.ask(ctx, order{Do: do})
	if err != nil {
		return fmt.Errorf("pod %d: %w", id, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counters[id] = r.Values
	s.history.add(id, r.Terms)
	return nil
}

// totals returns the length of the log, and the commands and processor time of all pods, as of the last readings.
func (s *podSet) totals() map[string]float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	totals := map[string]float64{"applied": 0, "commands": 0}
	for _, values := range s.counters {
		totals["applied"] = max(totals["applied"], reading(values, "applied"))
		totals["commands"] += reading(values, "commands")
		totals["cpu_s"] += values["cpu_s"] // only Linux reports it
	}
	return totals
}
