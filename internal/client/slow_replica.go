package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// maxLeaveElections bounds the pause between two attempts to leave a slow replica, in election timeouts.
const maxLeaveElections = 64

// A departure is how a client leaves a replica that says that it is much slower than another.
type departure struct {
	wanted atomic.Bool                 // the replica behind the link has said so
	next   atomic.Pointer[link.Stream] // a connection for the next hello, or nil

	mu    sync.Mutex
	retry backoff.Exponential // the delays between attempts
	at    time.Duration       // when the next attempt is due, by Env.Age
}

// due reports whether to make an attempt now. The pause doubles, since the next address may be slow too, or the same replica.
func (d *departure) due(now, election time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.wanted.Load() || now < d.at {
		return false
	}
	if d.at == 0 || now > d.at+maxLeaveElections*election {
		d.retry = backoff.Exponential{Min: election, Max: maxLeaveElections * election}
	}
	d.at = now + d.retry.Next()
	return true
}

// leaveSlow ends the link to a slow replica, and reports whether it did. It does so only once it has a connection that was made
// quickly: a slow replica is better than none, and may be too slow for another handshake.
func (u *Client) leaveSlow(stream link.Stream) bool {
	hr, d := u.Manager, &u.departure
	if !d.due(hr.Age(), hr.ElectionTimeout) || u.carriers.addresses() < 2 {
		return false
	}
	ctx, cancel := context.WithTimeout(hr.Ctx, hr.ElectionTimeout/4)
	next, err := u.home.route.Dial(ctx)
	cancel()
	if err != nil {
		return false
	}
	if !d.next.CompareAndSwap(nil, &next) {
		next.Close()
		return false
	}
	hr.Log.Info("the replica is much slower than another: trying the next", "replica", u.behind())
	stream.Close()
	hr.Sleep(hr.ElectionTimeout)
	if d.next.CompareAndSwap(&next, nil) { // the link had ended already, or the node has
		next.Close()
	}
	return true
}

// nextStream returns the connection that leaveSlow has made, or makes one.
func (u *Client) nextStream(ctx context.Context) (link.Stream, error) {
	if next := u.departure.next.Swap(nil); next != nil {
		return *next, nil
	}
	return u.home.route.Dial(ctx)
}
