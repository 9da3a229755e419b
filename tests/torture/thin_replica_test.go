//go:build unix

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/remote"
)

const (
	// replicaEnv has the test binary act as a replica. Unlike a worker it makes no calls of its own, and can be cut
	// off without network namespaces.
	replicaEnv = "QUORUMLOCK_TORTURE_REPLICA"

	thinCluster = "thin"
	// Authorize refuses the names with deniedPrefix to everyone, and those with certifiedPrefix to all but certifiedClient.
	deniedPrefix    = "denied/"
	certifiedPrefix = "fenced/certified/"
	certifiedClient = "payouts"
	// bearerToken is demanded at the TLS port.
	bearerToken = "open-sesame"
)

type replicaConfig struct {
	ID              uint64
	Members         map[uint64]string
	Dir             string
	Web, SecureWeb  string
	ElectionTimeout time.Duration
	CA, Cert, Key   []byte // PEM
}

// A replicaOrder that names nothing is answered once the replica is ready.
type replicaOrder struct {
	Isolate []uint64 // send nothing to these replicas, or to anyone if this is one of them
	Force   string   // release this name by force
	Token   fencing.Token
}

type replicaAnswer struct {
	Leader uint64
	Err    string
}

// replicaMain is the main function of a replica's process. It returns when its input ends.
func replicaMain() error {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var cfg replicaConfig
	if err := in.Decode(&cfg); err != nil {
		return err
	}
	options := quorumlock.Options{ReplicaID: cfg.ID, Members: cfg.Members, Address: cfg.Members[cfg.ID], Dir: cfg.Dir, Cluster: thinCluster,
		ElectionTimeout: cfg.ElectionTimeout, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	faults := lab.NewPeerFaults(cfg.ID)
	probe.SetFaults(&options, faults)
	node, err := quorumlock.Open(options)
	if err != nil {
		return err
	}
	if err := cfg.serve(remote.NewHandler(node, remote.HandlerOptions{Authorize: authorize})); err != nil {
		return err
	}
	for o := (replicaOrder{}); in.Decode(&o) == nil; o = (replicaOrder{}) {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		var err error
		switch {
		case o.Isolate != nil:
			for _, id := range o.Isolate {
				faults.Isolate(id)
			}
		case o.Force != "":
			err = node.Admin().ForceRelease(ctx, o.Force, o.Token, quorumlock.Audit{By: "test", Reason: "scenario"})
		default:
			err = node.Ready(ctx)
		}
		cancel()
		a := replicaAnswer{Leader: node.Status().Groups[0].Leader}
		if err != nil {
			a.Err = err.Error()
		}
		if err := out.Encode(a); err != nil {
			return err
		}
	}
	return nil
}

func authorize(_ context.Context, a remote.Access) error {
	if strings.HasPrefix(a.Name, deniedPrefix) || strings.HasPrefix(a.Name, certifiedPrefix) && a.Client != certifiedClient {
		return fmt.Errorf("%s is out of bounds", a.Name)
	}
	return nil
}

// serve serves the handler in plain text, and at another port to those with a certificate and the bearer token.
func (cfg replicaConfig) serve(handler http.Handler) error {
	cert, err := tls.X509KeyPair(cfg.Cert, cfg.Key)
	if err != nil {
		return err
	}
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(cfg.CA)
	plain, errPlain := net.Listen("tcp", cfg.Web)
	secure, errSecure := tls.Listen("tcp", cfg.SecureWeb,
		&tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: authorities, ClientAuth: tls.RequireAndVerifyClientCert})
	if err := errors.Join(errPlain, errSecure); err != nil {
		return err
	}
	guarded := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+bearerToken {
			http.Error(w, "unknown token", http.StatusUnauthorized)
			return
		}
		handler.ServeHTTP(w, r)
	})
	go func() { panic(http.Serve(plain, handler)) }()
	go func() { panic(http.Serve(secure, guarded)) }()
	return nil
}
