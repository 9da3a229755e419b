package main

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// How often a replica looks at its status: often until it is ready, so that a fault can meet a step of the healing.
const watchHealing, watchReady = 10 * time.Millisecond, 100 * time.Millisecond

// open opens the replica: under the worker's number, with the list of addresses, or as an instance.
func (w *worker) open(o quorumlock.Options) (err error) {
	if w.cfg.Instances > 0 {
		o.Discover, o.ElectionTimeout, o.SessionTTL = w.discover, instanceElectionTimeout, instanceTTL
		if err := w.chooseDirectory(&o); err != nil {
			return err
		}
		if w.node, err = quorumlock.Open(o); err == nil {
			go w.watchInstance()
		}
		return err
	}
	if w.cfg.Peers == nil {
		o.ReplicaID, o.Members = w.cfg.ID, w.cfg.Members
		w.node, err = quorumlock.Open(o)
		return err
	}
	o.Peers = slices.Collect(maps.Values(w.cfg.Peers))
	if w.node, err = quorumlock.Open(o); err != nil {
		w.tell(report{What: reportStanding, Standing: &standing{Life: w.cfg.Life, Removed: errors.Is(err, quorumlock.ErrRemoved), Err: err.Error()}})
		return err
	}
	go w.watch()
	return nil
}

// watch reports each change of the replica's standing, as long as the process lives.
func (w *worker) watch() {
	result := make(chan error, 1)
	go func() { result <- w.node.Ready(context.Background()) }()
	s, every := standing{Life: w.cfg.Life}, watchHealing
	for {
		select {
		case err := <-result:
			s.Ready, s.Removed, every = err == nil, errors.Is(err, quorumlock.ErrRemoved), watchReady
		case <-time.After(every):
		}
		status := w.node.Status()
		s.Replica, s.Voters, s.Warnings = status.ReplicaID, status.Voters, status.Warnings
		if status.Err != nil {
			s.Ready, s.Err = false, status.Err.Error()
		}
		w.tellStanding(s)
	}
}

// tellStanding reports s if it has changed.
func (w *worker) tellStanding(s standing) {
	if !reflect.DeepEqual(s, w.told) {
		w.told = s
		w.tell(report{What: reportStanding, Standing: &s})
	}
}
