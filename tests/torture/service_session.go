package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A lease is the latest end of the leases that answers have given.
type lease struct {
	mu    sync.Mutex
	until time.Time
}

func (l *lease) extend(until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until.After(l.until) {
		l.until = until
	}
}

// left is not positive once the lease is over.
func (l *lease) left() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Until(l.until)
}

// A session is a numbered session of the lock service, which several clients share.
type session struct {
	w       *worker
	service *lockService
	id      string
	end     context.CancelFunc // has its clients stop
	numbers atomic.Uint64
	lease   lease // of KeepAlive, which covers the strict holds
}

// useService locks through one session after the other until ctx ends.
func (w *worker) useService(ctx context.Context) {
	service := &lockService{replicas: slices.Sorted(maps.Values(w.cfg.Web)), life: ctx,
		http:   &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}},
		onLate: func() { w.tell(report{What: reportLate}) }}
	service.current.Store(uint32(w.cfg.ID))
	defer service.copies.Wait()
	var clients []*client
	for i := range uint64(serviceClients) {
		clients = append(clients, w.newClient(lockClients+setClients+i))
	}
	open := call{method: "OpenSession", request: request{Numbered: true, TTL: sessionTTL.Milliseconds(),
		Client: fmt.Sprintf("service %d.%d", w.cfg.ID, w.cfg.Life)}}
	for {
		a, err := service.do(ctx, open)
		if ctx.Err() != nil {
			return
		}
		if err != nil || !a.Numbered {
			w.wrong("OpenSession: numbered %v, error %v", a.Numbered, err)
			return
		}
		s := &session{w: w, service: service, id: a.Session}
		s.run(ctx, clients)
	}
}

// run lets the clients lock until the session ends, or for some leases. Then it closes the
// session, with whatever they hold or wait for.
func (s *session) run(ctx context.Context, clients []*client) {
	open, end := context.WithTimeout(ctx, 2*sessionTTL+rand.N(10*sessionTTL))
	defer end()
	s.end = end
	var running sync.WaitGroup
	for _, c := range clients {
		running.Go(func() { c.serviceLocks(open, s) })
	}
	s.keepAlive(open)
	running.Wait()
	ctx, cancel := context.WithTimeout(ctx, sessionTTL) // it expires by then
	defer cancel()
	_, _ = s.do(ctx, call{method: "CloseSession"})
}

func (s *session) keepAlive(ctx context.Context) {
	for ctx.Err() == nil {
		next := time.Now().Add(sessionTTL / 4)
		if a, err := s.do(ctx, call{method: "KeepAlive"}); err == nil {
			if len(a.Lost) > 0 {
				s.w.wrong("KeepAlive names %v as lost, though nobody forces a release", a.Lost)
			}
			s.lease.extend(a.until)
		}
		pause(ctx, time.Until(next))
	}
}

// do makes a call in the session. A failure ends the session, unless it has one of the expected reasons.
func (s *session) do(ctx context.Context, c call, expected ...string) (answer, error) {
	c.Session = s.id
	a, err := s.service.do(ctx, c)
	switch reason := reasonOf(err); {
	case err == nil || ctx.Err() != nil || slices.Contains(expected, reason):
	case reason == reasonSession:
		s.end()
	default:
		s.w.wrong("%s %s number %d: %v", c.method, c.Name, c.Number, err)
		s.end()
	}
	return a, err
}
