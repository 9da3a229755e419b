package remote

import (
	"context"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// The proxy probes replicas because no timeout can distinguish a call that is waiting for a lock from a frozen replica.
// A probe is a KeepAlive (a session renewal) for a session that does not exist. A replica responds with NOT_FOUND only
// after it has reached a quorum, whereas a health check would pass until the replica notices that it is partitioned.
//
// Only calls trigger probes, so an idle proxy has no background work and needs no Close method.
const (
	probeBody         = `{"session_id":"probe of a proxy"}`
	probeInterval     = 250 * time.Millisecond // time between rounds while a short call is overdue, or no replica is healthy
	longProbeInterval = time.Second            // time between rounds while long-lived calls are open, or some replica is unhealthy
	probeGrace        = 500 * time.Millisecond // how far a replica's response may lag the fastest successful one
)

// maybeProbe starts a probe round, unless the latest one started less than maxAge ago. header is the request header of
// the call that triggers the round.
func (p *replicaPool) maybeProbe(header http.Header, maxAge time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.maybeProbeLocked(header, maxAge)
}

// maybeProbeLocked is like maybeProbe. The caller must hold p.mu.
func (p *replicaPool) maybeProbeLocked(header http.Header, maxAge time.Duration) {
	if time.Since(p.roundStartedAt) < maxAge {
		return
	}
	p.round++
	p.roundStartedAt = time.Now()
	// Keep the caller's headers: a gateway in front of the replica may expect credentials in any of them.
	header = header.Clone()
	maps.DeleteFunc(header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "Content-") || strings.HasPrefix(name, "Connect-") || strings.HasPrefix(name, "Grpc-")
	})
	header.Set("Content-Type", "application/json")
	go p.runRound(p.round, p.upstreams, header)
}

// runRound probes all upstreams (replica addresses) concurrently. It marks an upstream unresponsive only if another one
// has passed its probe. While none passes, as during an election, a call has no better replica to move to.
func (p *replicaPool) runRound(round uint64, all []*upstream, header http.Header) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*connTimeout)
	defer cancel()
	results := make(chan bool, len(all))
	for _, u := range all {
		go func() {
			ok := u.probe(ctx, header.Clone())
			if ctx.Err() == nil {
				p.recordProbe(u, round, ok)
			}
			results <- ok
		}()
	}
	var overdue <-chan time.Time
	for range all {
		select {
		case ok := <-results:
			if ok && overdue == nil {
				overdue = time.After(probeGrace)
			}
		case <-overdue:
			p.markUnresponsive(all, round)
			return
		}
	}
}

// probe sends one probe and reports whether the upstream can serve calls.
func (u *upstream) probe(ctx context.Context, header http.Header) bool {
	r := (&http.Request{Method: http.MethodPost, URL: u.url.JoinPath(quorumlockv1connect.LockServiceKeepAliveProcedure), Header: header,
		Body: io.NopCloser(strings.NewReader(probeBody)), ContentLength: int64(len(probeBody))}).WithContext(ctx)
	setBasicAuth(r)
	resp, err := u.shortCallTransport.RoundTrip(r)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err == nil && !isUnavailableResponse(resp, nil /* body */)
}

// recordProbe records the result of a probe. Rounds overlap, so it ignores a result that is older than the one
// recorded.
func (p *replicaPool) recordProbe(u *upstream, round uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if round < u.lastResultRound {
		return
	}
	if u.lastResultRound = round; !ok {
		u.state = stateFailing
		return
	}
	// A success clears a failed call only if the probe's round started after that failure.
	if u.lastSuccessRound, u.lastSuccessAt = round, time.Now(); round > u.roundAtLastCallFailure {
		u.state = stateHealthy
	}
	close(p.probeSucceeded)
	p.probeSucceeded = make(chan struct{})
}

// markUnresponsive marks the upstreams that have no result for this round or a later one, which cancels their in-flight
// attempts.
func (p *replicaPool) markUnresponsive(all []*upstream, round uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, u := range all {
		if u.lastResultRound < round {
			close(u.unresponsiveCh)
			u.state, u.unresponsiveCh = stateUnresponsive, make(chan struct{})
		}
	}
}

// waitForHealthy starts a probe round, or reuses the latest one if that is recent enough. It then waits until an
// upstream has passed that round or a later one, or until timeout elapses. It returns the round's number.
func (p *replicaPool) waitForHealthy(ctx context.Context, header http.Header, timeout time.Duration) (round uint64) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		p.mu.Lock()
		if p.maybeProbeLocked(header, probeInterval); round == 0 {
			round = p.round
		}
		probeSucceeded, found := p.probeSucceeded, slices.ContainsFunc(p.upstreams, func(u *upstream) bool { return u.state == stateHealthy && u.lastSuccessRound >= round })
		p.mu.Unlock()
		if found {
			return round
		}
		select {
		case <-probeSucceeded:
		case <-time.After(probeInterval):
		case <-ctx.Done():
			return round
		}
	}
}

// passedProbeSince reports whether u has passed a probe at or after t.
func (p *replicaPool) passedProbeSince(u *upstream, t time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !u.lastSuccessAt.Before(t)
}
