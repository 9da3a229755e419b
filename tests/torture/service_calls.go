package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// servicePath is the URL path of the lock service. A method name follows it.
const servicePath = "/quorumlock.v1.LockService/"

const (
	// longestWait is for how long a numbered Acquire waits in one call.
	longestWait = sessionTTL / 4
	// answerLimit is for how long a replica may be silent, beyond its wait, before the next one is asked.
	answerLimit = 2 * electionTimeout
	retryPause  = 20 * time.Millisecond
)

// A request has the fields of all requests of the lock service that the torture sends.
type request struct {
	Client   string `json:"client,omitempty"`
	TTL      int64  `json:"ttl_ms,omitempty"`
	Numbered bool   `json:"numbered,omitempty"`
	Session  string `json:"session_id,omitempty"`
	Name     string `json:"name,omitempty"`
	Number   uint64 `json:"number,omitempty"`
	Mode     string `json:"mode,omitempty"`
	Limit    int    `json:"limit,omitempty"`
	Permits  int    `json:"permits,omitempty"`
	Wait     int64  `json:"wait_ms,omitempty"`
}

// An answer has the fields of their answers.
type answer struct {
	Session  string `json:"session_id"`
	Numbered bool
	Granted  bool
	Waiting  bool
	Token    uint64 `json:",string"`
	Slots    []int
	Lease    int64 `json:"lease_ms"`
	Lost     []struct{ Name string }

	until time.Time // the end of the lease, counted from before the request was sent
}

// A failure is an error that the lock service has answered with.
type failure struct {
	Code, Message string
	Details       []struct{ Debug struct{ Reason string } }
}

func (f *failure) Error() string { return fmt.Sprintf("%s (%s): %s", f.Code, reasonOf(f), f.Message) }

// final reports whether every replica would answer the same.
func (f *failure) final() bool {
	return f.Code == "not_found" || f.Code == "failed_precondition" || f.Code == "invalid_argument"
}

const (
	reasonSession    = "REASON_SESSION"
	reasonNotHeld    = "REASON_NOT_HELD"
	reasonClaimEnded = "REASON_CLAIM_ENDED"
)

// reasonOf returns the reason of a failure, and nothing for another error.
func reasonOf(err error) string {
	if f, ok := errors.AsType[*failure](err); ok && len(f.Details) > 0 {
		return f.Details[0].Debug.Reason
	}
	return ""
}

// A call is a request that is repeated until a replica answers it.
type call struct {
	method string
	request
	waitUntil time.Time // Acquire: each attempt asks for what is left of the wait

	// stray, if not nil, is told of each request that may take effect without the caller's knowledge.
	stray func()
	// late, if not nil, is given the answer to each request that was held back, and when that was sent.
	late func(a answer, sent time.Time)
}

// A lockService is the lock service as a program in another language sees it: JSON over HTTP, here
// behind a proxy that duplicates some requests and holds others back.
type lockService struct {
	replicas []string // addresses
	http     *http.Client
	current  atomic.Uint32 // the replica that is asked next
	onLate   func()        // a request that was held back has been answered

	life   context.Context // of the copies
	copies sync.WaitGroup
}

// do returns the first answer that is final, or the error of ctx.
func (s *lockService) do(ctx context.Context, c call) (answer, error) {
	retried := make(chan struct{})
	defer close(retried)
	if c.Session != "" { // a copy of OpenSession would only open another session
		s.disturb(c.now(), retried)
	}
	if rand.IntN(10) == 0 {
		s.current.Add(1)
	}
	for {
		replica := s.current.Load()
		a, err := s.post(ctx, replica, c.now())
		if f, ok := errors.AsType[*failure](err); err == nil || ok && f.final() {
			return a, err
		}
		c.goesAstray()
		if ctx.Err() != nil {
			return answer{}, ctx.Err()
		}
		s.current.CompareAndSwap(replica, replica+1)
		pause(ctx, retryPause)
	}
}

// now returns the call as it is to be sent at this moment.
func (c call) now() call {
	c.Wait = max(0, time.Until(c.waitUntil).Milliseconds())
	return c
}

func (c call) goesAstray() {
	if c.stray != nil {
		c.stray()
	}
}

// disturb now and then sends a copy of a request to any replica: at once, so that it races with the
// call, or after the call has returned, as a first attempt that was held up on its way.
func (s *lockService) disturb(c call, retried <-chan struct{}) {
	fate := rand.IntN(16)
	if fate > 3 {
		return
	}
	c.goesAstray()
	s.copies.Go(func() {
		if fate == 0 {
			_, _ = s.post(s.life, rand.Uint32(), c) // the call has an answer of its own
			return
		}
		<-retried
		// Within the same hold, within one of the next, or after a slot has forgotten the number.
		pause(s.life, rand.N([]time.Duration{sessionTTL / 40, sessionTTL / 4, 2 * sessionTTL}[fate-1]))
		sent := time.Now()
		a, err := s.post(s.life, rand.Uint32(), c)
		if f, ok := errors.AsType[*failure](err); err == nil || ok && f.final() {
			s.onLate()
		}
		if err == nil && c.late != nil {
			c.late(a, sent)
		}
	})
}

// post sends one request to one replica.
func (s *lockService) post(ctx context.Context, replica uint32, c call) (a answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, min(time.Duration(c.Wait)*time.Millisecond, longestWait)+answerLimit)
	defer cancel()
	body, err := json.Marshal(c.request)
	if err != nil {
		return a, err
	}
	url := "http://" + s.replicas[replica%uint32(len(s.replicas))] + servicePath + c.method
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return a, err
	}
	r.Header.Set("Content-Type", "application/json")
	before := time.Now()
	resp, err := s.http.Do(r)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		f := new(failure)
		if err := json.NewDecoder(resp.Body).Decode(f); err != nil {
			return a, fmt.Errorf("%s: %w", resp.Status, err)
		}
		return a, f
	}
	err = json.NewDecoder(resp.Body).Decode(&a)
	a.until = before.Add(time.Duration(a.Lease) * time.Millisecond)
	return a, err
}
