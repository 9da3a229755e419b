package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
)

// This file has the part of listingJob that reads all keys of a spread, on an instance and from a remote client.

const (
	readPods = 3
	// wantReadKeys is the number of keys that the goals speak of.
	wantReadKeys = 100_000
	// maxReadRounds bounds the pairs of turns beside a baseline, whose reads take seconds.
	maxReadRounds = 5
)

// keyReads are the reads that are timed. The pods and the client know them by name.
var keyReads = []struct{ name, what string }{
	{"list", "by List"},
	{"snapshot", "by a watch's snapshot"},
	{"overview", "by the first overview"},
}

// timeReads notes a row for each read and each place.
func (b *bench) timeReads(ctx context.Context) {
	turns, end, err := b.readHeadlines(ctx)
	defer end()
	if err != nil {
		b.miss(listingJob, discoverName, err)
		return
	}
	for range b.plan.rounds {
		for _, h := range turns {
			r := h.row
			r.System = discoverName
			r.Values, err = h.turn(ctx)
			b.note(r, err)
		}
	}
}

func (b *bench) readHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	pod, client, end, err := b.startReaders(ctx)
	if err != nil {
		return nil, end, err
	}
	keys := b.plan.readKeys
	for _, place := range []struct {
		name, what string
		reader     *child
		goal       *goal
	}{
		{"instance", "on an instance", pod, most(0.12)},
		{"client", "from a remote client", client, most(0.5)},
	} {
		value := comparedValue{name: "read_ms"}
		if keys == wantReadKeys {
			value.goal = place.goal
		}
		for _, read := range keyReads {
			where := read.what + ", " + place.what
			turns = append(turns, headline{
				name: fmt.Sprintf("listing_%s_%s", place.name, read.name), what: fmt.Sprintf("%d keys %s", keys, where),
				row: row{Job: listingJob, Locks: keys, Where: where}, values: []comparedValue{value}, rounds: maxReadRounds,
				turn: func(ctx context.Context) (map[string]float64, error) {
					got, err := place.reader.ask(ctx, order{Do: "read keys", With: read.name, Name: tenantPrefix, Locks: keys})
					return got.Values, err
				},
			})
		}
	}
	return turns, end, nil
}

// startReaders runs a spread on a few pods. It returns one of those, and a process with a remote client of that pod. The
// caller must call end, even after an error.
func (b *bench) startReaders(ctx context.Context) (pod, client *child, end func(), err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, eventLimit, fmt.Errorf("not done within %s", eventLimit))
	defer cancel()
	end = func() {}
	self, err := os.Executable()
	if err != nil {
		return nil, nil, end, err
	}
	tree := b.treeIn(listingJob + "-pods")
	tree.built.lean = program{path: cmp.Or(b.program, self)} // the lean program has no dashboard
	size := spreadSize{pods: readPods, keys: b.plan.readKeys}
	pods, err := tree.newPodSet(noKeysName, spreadSize{pods: size.pods})
	if err != nil {
		return nil, nil, end, err
	}
	end = pods.end
	if err := pods.add(ctx, size.pods); err != nil {
		return nil, nil, end, err
	}
	for _, o := range []order{{Do: "pod link"}, {Do: "spread start", Name: tenantPrefix, Locks: size.keys}} {
		if _, err := pods.askAll(ctx, func(uint64) order { return o }); err != nil {
			return nil, nil, end, err
		}
	}
	if _, err := (&spreadCase{bench: b, system: spreadName, size: size, pods: pods}).awaitRest(ctx); err != nil {
		return nil, nil, end, err
	}
	web, err := freeAddresses(1)
	if err != nil {
		return nil, nil, end, err
	}
	pod = pods.child[readPods]
	if _, err := pod.ask(ctx, order{Do: "pod serve", Web: web[0]}); err != nil {
		return nil, nil, end, err
	}
	client, err = b.launch(ctx, clientsName, listingJob+"-client", order{Callers: 1, Members: map[uint64]string{1: web[0]}})
	if err != nil {
		return nil, nil, end, err
	}
	return pod, client, func() {
		client.end()
		pods.end()
	}, nil
}
