package election_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

// openOne opens a cluster of one replica, which is what an example needs. A real
// one has five, each in a process of its own.
func openOne() (*quorumlock.Node, func()) {
	opts := quorumlock.Dev()
	opts.Owner = "worker-1"
	node, err := quorumlock.Open(opts)
	if err != nil {
		log.Fatal(err)
	}
	return node, func() { _ = node.Close() }
}

// Every replica calls Run; the function runs on one of them. Here it stops by itself;
// a service would go on until ctx ends, and shut its node down after Run has returned.
func ExampleRun() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	err := election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
		// ctx ends when this replica leads no more. The token goes with every write.
		fmt.Println("exporting with a token:", !term.Token().IsZero())
		return election.ErrStop
	}, election.Value("10.0.0.7:8080"))
	fmt.Println(err)
	// Output:
	// exporting with a token: true
	// <nil>
}

func ExampleCampaign() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	term, err := election.Campaign(ctx, node, "exporter", election.Value("10.0.0.7:8080"))
	if err != nil {
		log.Fatal(err)
	}
	leader, err := election.LeaderOf(ctx, node, "exporter")
	fmt.Println(leader.Owner, "leads at", leader.Value, err)

	fmt.Println(term.Err())
	fmt.Println(term.Resign(ctx))
	fmt.Println(errors.Is(term.Err(), election.ErrResigned))
	_, err = election.LeaderOf(ctx, node, "exporter")
	fmt.Println(errors.Is(err, election.ErrNoLeader))
	// Output:
	// worker-1 leads at 10.0.0.7:8080 <nil>
	// <nil>
	// <nil>
	// true
	// true
}

func ExampleSpread() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	listTenants := func(context.Context) ([]string, error) { return []string{"acme"}, nil }
	err := election.Spread(ctx, node, "tenant/", listTenants, func(ctx context.Context, tenant string, term *election.Term) error {
		fmt.Println("polling", tenant, "under the lock", term.Name())
		cancel() // a service does this on SIGTERM
		<-ctx.Done()
		return ctx.Err()
	})
	fmt.Println(errors.Is(err, context.Canceled))
	// Output:
	// polling acme under the lock tenant/acme
	// true
}

func ExampleObserve() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	term, err := election.Campaign(ctx, node, "exporter", election.Value("10.0.0.7:8080"))
	if err != nil {
		log.Fatal(err)
	}
	for leader, err := range election.Observe(ctx, node, "exporter") {
		if err != nil {
			log.Fatal(err)
		}
		if leader.None() {
			fmt.Println("nobody leads")
			break
		}
		fmt.Println(leader.Owner, "leads at", leader.Value)
		if err := term.Resign(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// worker-1 leads at 10.0.0.7:8080
	// nobody leads
}
