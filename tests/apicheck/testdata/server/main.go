// Command server runs one replica with a dashboard, metrics and some locks in use. It prints its
// URL, and ends when its standard input does. It must compile against the last release too.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/metrics"
	"github.com/quorumlock/quorumlock/remote"
)

func main() {
	o := quorumlock.Options{
		ReplicaID: 1, Zone: "a", ElectionTimeout: 300 * time.Millisecond, SessionTTL: 5 * time.Minute,
		Quotas: []quorumlock.Quota{{Prefix: "quota/", Holds: 1, Waiters: 1, Rate: 1}},
	}
	flag.StringVar(&o.Address, "address", "", "address of the replica")
	flag.StringVar(&o.Dir, "dir", "", "directory of the replica")
	flag.IntVar(&o.Groups, "groups", 1, "number of Raft groups")
	flag.Parse()
	o.Members = map[uint64]string{1: o.Address}
	node := must(quorumlock.Open(o))
	collector, registry := metrics.New(node), prometheus.NewRegistry()
	registry.MustRegister(collector)
	populate(node)

	mux := http.NewServeMux()
	mux.Handle("/dashboard/", http.StripPrefix("/dashboard", dashboard.New(node, dashboard.Options{
		MaxHolds: 1024, ChangeMembers: true, Authorize: func(*http.Request, dashboard.Action) error { return nil },
	})))
	mux.Handle("/remote/", http.StripPrefix("/remote", remote.NewHandler(node, remote.HandlerOptions{})))
	mux.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("/descriptors", func(w http.ResponseWriter, _ *http.Request) {
		descriptors := make(chan *prometheus.Desc)
		go func() { collector.Describe(descriptors); close(descriptors) }()
		for d := range descriptors {
			fmt.Fprintln(w, d)
		}
		// Jobs and elections choose their label only when they are collected.
		defer startJobs(node)()
		collected := make(chan prometheus.Metric)
		go func() { collector.Collect(collected); close(collected) }()
		for m := range collected {
			fmt.Fprintln(w, m.Desc())
		}
	})
	fmt.Println(httptest.NewServer(mux).URL)
	must(io.Copy(io.Discard, os.Stdin))
	check(node.Close())
}

func populate(node *quorumlock.Node) {
	ctx := context.Background()
	check(node.Ready(ctx))
	await(func() bool { s := node.Status(); return s.Level == s.MaxLevel })
	await(func() bool { return node.Status().ClusterID != "" }) // the leader gives the cluster its ID a moment later
	must(node.ClaimTick(ctx, "nightly", 1))
	must(must(node.OpenSession(ctx)).Acquire(ctx, "evicted"))
	must(node.Acquire(ctx, "revoked"))
	for name, value := range map[string]string{"held": "", "leader": "here"} {
		must(node.Acquire(ctx, name, quorumlock.Value(value), quorumlock.LockDelay(time.Minute)))
		go node.Acquire(ctx, name, quorumlock.Value(value))
		await(func() bool { return len(must(node.Describe(ctx, name)).Waiters) == 1 })
	}
}

func await(condition func() bool) {
	for !condition() {
		time.Sleep(5 * time.Millisecond)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
