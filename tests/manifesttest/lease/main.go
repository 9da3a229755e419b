//go:build lease

// Command lease runs the example's singleton under client-go's leader election, for comparison. It logs and answers probes as the
// example does. The build tag keeps client-go, which takes minutes to compile, out of all other builds.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stderr, nil)))
	slog.Info("the application starts")
	if err := run(ctx); err != nil {
		slog.Error("the application failed", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	web, err := net.Listen("tcp", os.Getenv("HTTP"))
	if err != nil {
		return err
	}
	go http.Serve(web, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	client, err := coordination.NewForConfig(config)
	if err != nil {
		return err
	}

	// The singleton must stop before the election ends, which releases the Lease.
	election, release := context.WithCancel(context.Background())
	defer release()
	var leads atomic.Bool
	context.AfterFunc(ctx, func() {
		if leads.Load() {
			slog.Info("the exporter stops")
		}
		release()
	})
	leaderelection.RunOrDie(election, leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  meta.ObjectMeta{Namespace: os.Getenv("NAMESPACE"), Name: "exporter"},
			Client:     client,
			LockConfig: resourcelock.ResourceLockConfig{Identity: rand.Text()},
		},
		LeaseDuration:   15 * time.Second,
		RenewDeadline:   10 * time.Second,
		RetryPeriod:     2 * time.Second,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) {
				slog.Info("the exporter starts")
				leads.Store(true)
			},
			OnStoppedLeading: func() {},
		},
	})
	if ctx.Err() == nil {
		return errors.New("the Lease was lost")
	}
	return nil
}
