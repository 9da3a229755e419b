package simnet

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// A Resolver says how a host's name server behaves. The zero value answers correctly and at once.
type Resolver struct {
	Delay   time.Duration // of each answer
	Failing bool          // it answers with a temporary error
	Stale   bool          // it answers with the records that there were when it became stale
}

// SetResolver changes the host's name server.
func (h *Host) SetResolver(r Resolver) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if r.Stale && !h.resolver.Stale {
		h.cache = maps.Clone(h.net.names)
	}
	h.resolver = r
}

// Lookup resolves a name. Its errors are of type *net.DNSError.
func (h *Host) Lookup(ctx context.Context, name string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{ip}, nil
	}
	h.net.mu.Lock()
	r, records := h.resolver, h.net.names[name]
	if r.Stale {
		records = h.cache[name]
	}
	h.net.mu.Unlock()
	switch err := wait(ctx, r.Delay); {
	case err != nil:
		late := err == context.DeadlineExceeded
		return nil, &net.DNSError{UnwrapErr: err, Err: err.Error(), Name: name, IsTimeout: late, IsTemporary: late}
	case r.Failing:
		return nil, &net.DNSError{Err: "server misbehaving", Name: name, IsTemporary: true}
	case len(records) == 0:
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return slices.Clone(records), nil
}

// wait returns after d, or with the error of ctx.
func wait(ctx context.Context, d time.Duration) error {
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		select {
		case <-t.C:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
