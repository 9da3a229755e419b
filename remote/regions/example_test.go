package regions_test

import (
	"context"
	"fmt"
	"log"
	"net/http/httptest"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/remote"
	"github.com/quorumlock/quorumlock/remote/regions"
)

// A process in Europe has a replica of the cluster there, and is a client of the one in America.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	european, end := openOne()
	defer end()
	american, end := openOne()
	defer end()
	server := httptest.NewUnstartedServer(remote.NewHandler(american, remote.HandlerOptions{}))
	server.Config.Protocols = remote.Protocols()
	server.Start()
	defer server.Close()

	locks := regions.New(map[string]regions.Cluster{
		"eu": regions.Node(european),
		"us": regions.Connect(remote.Options{Replicas: []string{server.URL}}),
	}, nil)
	defer locks.Shutdown(ctx)

	for _, name := range []string{"eu/invoice/4711", "us/invoice/4711"} {
		err := locks.Do(ctx, name, func(ctx context.Context, token fencing.Token) error {
			fmt.Println("paying", name)
			return nil
		})
		if err != nil {
			log.Fatal(err)
		}
	}
	_, err := locks.AcquireAll(ctx, []string{"eu/invoice/4711", "us/invoice/4711"})
	fmt.Println(err)
	// Output:
	// paying eu/invoice/4711
	// paying us/invoice/4711
	// quorumlock: invalid names: "eu/invoice/4711" and "us/invoice/4711": must belong to the same region, but belong to "eu" and "us"
}

// openOne opens a cluster of one replica, which is what an example needs. A real one has five.
func openOne() (*quorumlock.Node, func()) {
	node, err := quorumlock.Open(quorumlock.Dev())
	if err != nil {
		log.Fatal(err)
	}
	return node, func() { _ = node.Close() }
}
