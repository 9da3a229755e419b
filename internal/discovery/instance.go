package discovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Config configures an Instance.
type Config struct {
	Process  proc.Config
	Discover func(context.Context) ([]string, error)
	Grace    time.Duration // how long a new cluster grants nothing

	// Engine is the template for the hosted replicas. Its Address, Listen and Dir are empty if they are left to the
	// Instance.
	Engine replica.Config
	// OpenReplica starts a hosted replica.
	OpenReplica func(ReplicaConfig) (Replica, error)
	// Client is the client through which the program locks.
	Client Client
	// OnFailure stops the program's node, because it can never find a cluster.
	OnFailure func(error)
	// OnOutage is called regularly with the reason why the instance has no running cluster, or "" if it has one.
	OnOutage func(reason string)
}

// An Instance is one process's part in discovery. It runs the loops and does the I/O. Package state has what the instance
// knows, and package rules decides what the instance may do.
type Instance struct {
	*sharedState
	cfg         Config
	times       timing.Times
	names       *status.Names
	address     *ownAddress
	contacts    *contacts
	dir         *dir.Directory
	recorder    recorder
	schedule    raft.Schedule // shared with the hosted replica
	numVoters   atomic.Int32  // of the cluster that it follows; lets the client count them without mu
	servesUntil atomic.Int64  // a copy of state.Pause.ServesUntil, which lets a request check it without mu
	wake        chan struct{} // makes the instance exchange reports now
	replan      chan struct{} // makes a leader plan the members now

	tableTimeout raft.Timeout   // for the leader's table of instances
	formerRecord *record.Record // what the directory had at the start, whoever left it; after New, only listLoop uses it

	// mu guards the fields below.
	lifetime lifetime

	seq     uint64 // see report.Report
	hurried bool   // see report.Report

	formerAge  time.Duration // the age that the former process has recorded
	formerKeys []string      // and its keys, until the client has them

	hosted      *hosted // runs state.Replica, or is nil
	hostBackoff backoff.Exponential
	carryover   backup.Carryover // kept until a cluster runs
	rollout     rollout
	clocks      clocks
	view        *status.View
}

// New checks the directory and, if the address is known, listens. The caller must then call Start or Close.
func New(cfg Config) (*Instance, error) {
	in := &Instance{
		sharedState: &sharedState{Env: proc.New(cfg.Process), joined: make(chan struct{})},
		cfg:         cfg,
		names:       status.NewNames(),
		wake:        make(chan struct{}, 1),
		replan:      make(chan struct{}, 1),
	}
	in.times = timing.Derive(in.Env)
	in.state = state.New(state.Config{
		ID:           rand.Text(),
		Groups:       cfg.Engine.Groups,
		Join:         cfg.Engine.Join,
		HasBackup:    cfg.Engine.Restore != "",
		StaysListed:  cfg.Engine.StaysListed,
		NetNamespace: cfg.Engine.NetNamespace,
		Times:        in.times,
	})
	hostname, _ := os.Hostname() // without one, the address names the instance
	in.state.Label.Host = cmp.Or(cfg.Engine.Host, hostname)
	in.clocks = clocks{env: in.Env, nameOf: in.names.Of, compared: make(chan struct{})}
	in.rollout = rollout{times: &in.times, list: in.state.List, groups: cfg.Engine.Groups}
	in.hostBackoff = backoff.Exponential{Min: in.times.MinHostBackoff, Max: in.times.MaxHostBackoff}
	in.tableTimeout.MaxFactor = 4 // a page has other reads to make
	in.cfg.Engine.Schedule = &in.schedule
	if cfg.Engine.Dir == "" && cfg.Engine.MountID == nil { // a user who sets Dir may rely on it after a power loss
		in.cfg.Engine.MountID = dir.MountID
	}
	in.contacts = &contacts{sharedState: in.sharedState, exchange: in.exchange, byAddress: make(map[string]*contact)}
	in.view = in.newView()
	in.address = &ownAddress{sharedState: in.sharedState, engine: &in.cfg.Engine, serveAt: in.serveAt}
	in.address.setUpResolver()

	err := in.readBackup()
	if err == nil {
		in.dir, err = dir.Open(cfg.Engine.Dir)
	}
	if err == nil {
		if err = in.listenAsConfigured(); err != nil {
			err = errors.Join(err, in.dir.Close())
		}
	}
	if err != nil {
		in.Abort()
		return nil, err
	}
	in.recorder.open(in.dir)
	return in, nil
}

// Start starts the background goroutines.
func (in *Instance) Start() {
	in.Log.Info("starting", "cluster", in.Cluster, "peer_authentication", in.cfg.Engine.Auth.Mode(), "grants_wait_for_fsync", !in.buffersLog())
	in.LogStop()
	in.Goroutines.Go(in.listLoop)
	in.Goroutines.Go(in.ownIPLoop)
	in.Goroutines.Go(in.exchangeLoop)
	in.Goroutines.Go(in.planLoop)
	in.Goroutines.Go(in.recordLoop)
}

// buffersLog reports whether a new replica of this instance would acknowledge its writes without an fsync.
func (in *Instance) buffersLog() bool {
	e := in.cfg.Engine
	e.Dir = in.dir.LockedPath()
	return e.CacheID() != ""
}

// sleepAtLeast sleeps for d or until wake is ready, but at least for minPause. It reports whether the instance still runs.
func (in *Instance) sleepAtLeast(minPause, d time.Duration, wake <-chan struct{}) bool {
	earliest := in.Uptime() + minPause
	if !in.Sleep(d, wake) {
		return false
	}
	rest := earliest - in.Uptime()
	if rest <= 0 {
		return true
	}
	isRunning := in.Sleep(rest)
	select {
	case <-wake: // the caller's next round covers it
	default:
	}
	return isRunning
}

// ageLocked returns the instance's age, which is never 0.
func (in *Instance) ageLocked() time.Duration { return max(in.Uptime(), in.formerAge, 1) }

// Joined returns a channel that is closed once this instance votes or could take over a vote. A rolling update that waits
// for that always leaves a substitute for the next voter.
func (in *Instance) Joined() <-chan struct{} { return in.joined }

// Close stops the instance and its replica at once. It is idempotent, and waits until both have stopped.
func (in *Instance) Close() error {
	in.Mu.Lock()
	in.StopLocked(errs.ErrClosed)
	in.Mu.Unlock()
	in.contacts.closeTransport() // first, since the replica may be blocked on its disk
	return in.Finish(func() error {
		in.contacts.closeTransport() // the instance may have found its address meanwhile
		isResuming := in.recorder.close()
		if isResuming { // a program that fails at its start may defer Close
			in.dir.Release()
			return nil
		}
		return in.dir.Close()
	})
}
