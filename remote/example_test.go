package remote_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
)

// A replica serves clients on a server of the application's own. With these options, only clients on this machine are served.
func ExampleNewHandler() {
	var node *quorumlock.Node // from quorumlock.Open
	server := &http.Server{Addr: ":7100", Handler: remote.NewHandler(node, remote.HandlerOptions{}), Protocols: remote.Protocols()}
	log.Fatal(server.ListenAndServe())
}

// Each client may only use the names that begin with its own.
func ExampleHandlerOptions() {
	var node *quorumlock.Node // from quorumlock.Open
	handler := remote.NewHandler(node, remote.HandlerOptions{
		Authorize: func(ctx context.Context, a remote.Access) error {
			if a.Client == "" {
				return errors.New("a client needs a certificate with its name")
			}
			if a.Verb == remote.VerbConnect || strings.HasPrefix(a.Name, a.Client+"/") {
				return nil
			}
			return fmt.Errorf("%s may only use names that begin with %s/", a.Client, a.Client)
		},
	})
	_ = handler
}

// A process without a replica locks as one with a replica does.
func ExampleConnect() {
	ctx := context.Background()
	client, err := remote.Connect(ctx, remote.Options{Replicas: []string{"http://10.0.0.1:7100", "http://10.0.0.2:7100"}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Shutdown(ctx)
	hold, err := client.Acquire(ctx, "invoice/4711")
	if err != nil {
		log.Fatal(err)
	}
	defer hold.Release(ctx)
}

// The next process continues with the locks of one that crashed.
func ExampleConnect_identity() {
	finish := func(*quorumlock.Hold) {} // the work that the former process had begun
	client, err := remote.Connect(context.Background(), remote.Options{
		Replicas: []string{"http://10.0.0.1:7100"}, IdentityFile: "/var/lib/worker/locks.id"})
	if err != nil {
		log.Fatal(err)
	}
	for _, hold := range client.Resumed() {
		go finish(hold)
	}
}
