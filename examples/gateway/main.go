// Command gateway gives Python, Node and curl one address for all replicas. To try it, run each line in a terminal of its own:
//
//	go run ./examples/devserver
//	go run ./examples/gateway http://127.0.0.1:7100
//	curl -H 'Content-Type: application/json' -d '{}' http://127.0.0.1:7200/quorumlock.v1.LockService/List
//
// haproxy.cfg and nginx.conf do the same with a load balancer. worker.py and worker.mjs are programs that take locks through either.
package main

import (
	"flag"
	"log"
	"net"
	"net/http"
	"time"

	"github.com/quorumlock/quorumlock/remote"
)

func main() {
	address := flag.String("listen", "127.0.0.1:7200", "the `address` for the clients")
	flag.Parse()
	if flag.NArg() == 0 {
		log.Fatal("name the URLs of the replicas, as in: go run ./examples/gateway http://127.0.0.1:7100")
	}
	listener, err := net.Listen("tcp", *address)
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("serving http://%s", listener.Addr())
	log.Fatal(serve(listener, flag.Args()))
}

// serve needs no orderly shutdown: the proxy has no state, and the clients repeat their calls.
func serve(listener net.Listener, replicas []string) error {
	proxy, err := remote.NewProxy(replicas, nil)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: proxy, Protocols: remote.Protocols(), ReadHeaderTimeout: 5 * time.Second}
	return server.Serve(listener)
}
