package main

import (
	"context"
	"io"
	"net"
	"sync"
)

// tripsName is a process with as many connections as clients have links, over which every call is a bare round trip. It
// shows what part of this machine so many links take by themselves.
const tripsName = "round trips"

// bareTrips offers the load of the service to processes that only send back what they get.
func (b *bench) bareTrips(ctx context.Context) error {
	web, err := initialMembers(replicas)
	if err != nil {
		return err
	}
	c := &cluster{program: b.built.lean.path, web: web, child: make(map[uint64]*child)}
	defer c.end()
	for id := range web {
		if err := c.begin(id, b.dir); err != nil {
			return err
		}
	}
	if _, err := c.askAll(ctx, func(id uint64) order { return order{Do: "echo", Web: web[id]} }); err != nil {
		return err
	}
	callers, err := b.gather(ctx, c, tripsName, tripsName, b.plan.clients)
	if err != nil {
		return err
	}
	defer callers.end()
	_, err = b.steady(ctx, stage{c, callers, row{System: tripsName, Callers: b.plan.clients}}, amount{rate: b.plan.rate})
	return err
}

// echo serves connections in a goroutine each, as a replica does.
func (m *member) echo(_ context.Context, o order, _ map[string]float64) error {
	l, err := net.Listen("tcp", o.Web)
	if err != nil {
		return err
	}
	go func() { // ends with the process
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				buf := make([]byte, nameLen)
				for _, err := io.ReadFull(conn, buf); err == nil; _, err = io.ReadFull(conn, buf) {
					_, _ = conn.Write(buf) // the next read fails too
				}
			}()
		}
	}()
	return nil
}

// A tripSystem makes round trips in place of acquires and releases.
type tripSystem []net.Conn

func startTrips(ctx context.Context, o order) (s tripSystem, err error) {
	limitClientProcs()
	for len(s) < o.Callers {
		for _, address := range o.Members {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil {
				return s, err
			}
			s = append(s, conn)
		}
	}
	return s[:o.Callers], nil
}

func (s tripSystem) about() string { return "each call is a bare round trip" }
func (s tripSystem) stop()         {}

func (s tripSystem) lockers(context.Context, int, string, bool) (ls []locker, _ error) {
	for _, conn := range s {
		ls = append(ls, &tripLocker{Conn: conn})
	}
	return ls, nil
}

type tripLocker struct {
	net.Conn
	mu sync.Mutex // one trip at a time
}

func (l *tripLocker) lock(ctx context.Context, name string) (func(context.Context) error, error) {
	trip := func(context.Context) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		buf := []byte(name)
		if _, err := l.Write(buf); err != nil {
			return err
		}
		_, err := io.ReadFull(l, buf)
		return err
	}
	return trip, trip(ctx)
}
