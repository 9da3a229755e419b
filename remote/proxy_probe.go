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

// A wait is silent for as long as a frozen replica, so no timeout can tell the two apart. A probe can: it is a KeepAlive of a
// session that does not exist. A replica answers NOT_FOUND to that only after it has heard from a quorum. A health check would
// pass until the replica has noticed that it is cut off.
//
// Only calls start probes, so an idle proxy has nothing to be closed.
const (
	probeBody   = `{"session_id":"probe of a proxy"}`
	probeEvery  = 250 * time.Millisecond // while a call is slow
	probeRarely = time.Second            // while waits are open, or a replica is avoided
	probeGrace  = 500 * time.Millisecond // how much later than the quickest replica one may answer
)

// probe begins a round of probes, unless one is younger than maxAge. header is that of the call that wants to know.
func (p *replicaPool) probe(header http.Header, maxAge time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.probeLocked(header, maxAge)
}

func (p *replicaPool) probeLocked(header http.Header, maxAge time.Duration) {
	if time.Since(p.probed) < maxAge {
		return
	}
	p.round++
	p.probed = time.Now()
	// A gateway before the replica may want the caller's credentials, in any header.
	header = header.Clone()
	maps.DeleteFunc(header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "Content-") || strings.HasPrefix(name, "Connect-") || strings.HasPrefix(name, "Grpc-")
	})
	header.Set("Content-Type", "application/json")
	go p.runRound(p.round, p.upstreams, header)
}

// runRound probes all upstreams at once. One is silent only compared with another that serves: while none does, as during
// an election, a call has nowhere better to go.
func (p *replicaPool) runRound(round uint64, all []*upstream, header http.Header) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*connectionSilence)
	defer cancel()
	results := make(chan bool, len(all))
	for _, u := range all {
		go func() {
			served := u.probe(ctx, header.Clone())
			if ctx.Err() == nil {
				p.note(u, round, served)
			}
			results <- served
		}()
	}
	var overdue <-chan time.Time
	for range all {
		select {
		case served := <-results:
			if served && overdue == nil {
				overdue = time.After(probeGrace)
			}
		case <-overdue:
			p.silence(all, round)
			return
		}
	}
}

// probe reports whether the upstream serves.
func (u *upstream) probe(ctx context.Context, header http.Header) bool {
	r := (&http.Request{Method: http.MethodPost, URL: u.url.JoinPath(quorumlockv1connect.LockServiceKeepAliveProcedure), Header: header,
		Body: io.NopCloser(strings.NewReader(probeBody)), ContentLength: int64(len(probeBody))}).WithContext(ctx)
	setBasicAuth(r)
	answer, err := u.short.RoundTrip(r)
	if err != nil {
		return false
	}
	defer answer.Body.Close()
	_, err = io.Copy(io.Discard, answer.Body)
	return err == nil && !unavailable(answer, nil)
}

// note records the result of a probe. Rounds overlap, and the latest counts.
func (p *replicaPool) note(u *upstream, round uint64, served bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if round < u.answered {
		return
	}
	if u.answered = round; !served {
		u.standing = failing
		return
	}
	if u.served, u.servedAt = round, time.Now(); round > u.demoted {
		u.standing = serving
	}
	close(p.news)
	p.news = make(chan struct{})
}

// silence ends the attempts at those upstreams that have answered neither this round nor a later one.
func (p *replicaPool) silence(all []*upstream, round uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, u := range all {
		if u.answered < round {
			close(u.silenced)
			u.standing, u.silenced = silent, make(chan struct{})
		}
	}
}

// vet waits until an upstream has served a current round, but no longer than patience. It returns the number of that round.
func (p *replicaPool) vet(ctx context.Context, header http.Header, patience time.Duration) (round uint64) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		p.mu.Lock()
		if p.probeLocked(header, probeEvery); round == 0 {
			round = p.round
		}
		news, found := p.news, slices.ContainsFunc(p.upstreams, func(u *upstream) bool { return u.standing == serving && u.served >= round })
		p.mu.Unlock()
		if found {
			return round
		}
		select {
		case <-news:
		case <-time.After(probeEvery):
		case <-ctx.Done():
			return round
		}
	}
}

func (p *replicaPool) servedSince(u *upstream, t time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !u.servedAt.Before(t)
}
