package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// replicaFunc answers the requests to all replicas with a status and a body.
type replicaFunc func(host string, r request) (int, string)

func (f replicaFunc) RoundTrip(r *http.Request) (*http.Response, error) {
	defer r.Body.Close()
	var body request
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		return nil, err
	}
	status, text := f(r.URL.Host, body)
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(text))}, nil
}

func serviceOf(t *testing.T, f replicaFunc) *lockService {
	return &lockService{replicas: []string{"a", "b", "c"}, http: &http.Client{Transport: f}, life: t.Context(), onLate: func() {}}
}

// A call goes on to the next replica with what is left of its wait, and counts the lease from before
// the request that was answered.
func TestServiceCallIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 100 * time.Millisecond
		var hosts []string
		var last request
		s := serviceOf(t, func(host string, r request) (int, string) {
			hosts, last = append(hosts, host), r
			pause(t.Context(), slow)
			if len(hosts) == 1 {
				return http.StatusServiceUnavailable, `{"code":"unavailable"}`
			}
			return http.StatusOK, `{"granted":true,"token":"7","lease_ms":1000}`
		})
		began := time.Now()
		a, err := s.do(t.Context(), call{method: "Acquire", request: request{Number: 3}, waitUntil: began.Add(time.Second)})
		if err != nil || a.Token != 7 || len(hosts) != 2 || hosts[0] == hosts[1] {
			t.Fatalf("%+v, %v from %v", a, err, hosts)
		}
		if want := time.Second - slow - retryPause; last.Number != 3 || last.Wait != want.Milliseconds() {
			t.Errorf("repeated as %+v", last)
		}
		if got, want := a.until.Sub(began), slow+retryPause+time.Second; got != want {
			t.Errorf("the lease ends after %v, not %v", got, want)
		}
	})
}

func TestSomeRequestsArriveAfterTheirRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 500
		var mu sync.Mutex
		returned, late := uint64(0), 0
		s := serviceOf(t, func(_ string, r request) (int, string) {
			mu.Lock()
			defer mu.Unlock()
			if r.Number < returned { // not the copy that only races with its call
				late++
			}
			return http.StatusOK, "{}"
		})
		for n := range uint64(calls) {
			if _, err := s.do(t.Context(), call{method: "Release", request: request{Session: "s", Number: n}}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			mu.Lock()
			returned = n
			mu.Unlock()
		}
		s.copies.Wait()
		if late == 0 || late > calls/2 {
			t.Errorf("%d of %d requests came late", late, calls)
		}
	})
}

// A stray request explains a refusal without a holder, and never two holders.
func TestStrayRequests(t *testing.T) {
	stray := append(held(10, 20, 1), event{Kind: eventStray})
	refused := []event{ask(50), {Kind: eventRefused, At: 51}}
	for what, c := range map[string]struct {
		h     *history
		wrong int
	}{
		"a refusal without one": {historyOf("fast/fenced/1", held(10, 20, 1), refused), 1},
		"a refusal after one":   {historyOf("fast/fenced/1", stray, refused), 0},
		"two holders":           {historyOf("fast/fenced/1", stray, held(11, 19, 2)), 1},
	} {
		c.h.judgeBefore(1000)
		if wrong := c.h.result().Wrong; len(wrong) != c.wrong {
			t.Errorf("%s: %q", what, wrong)
		}
	}
}

func TestRunWithoutTheLockServiceFails(t *testing.T) {
	for service, want := range map[bool]int{false: exitFailed, true: exitOK} {
		events := held(10, 20, 1)
		events[0].Service = service
		d := &director{history: historyOf("fenced/1", events), store: &store{tally: storeTally{Written: map[lockKind]int{fencedSetKind: 1}}}}
		d.history.judgeBefore(1000)
		var out bytes.Buffer
		if got := d.verdict(&out); got != want {
			t.Errorf("through the lock service %v: status %d: %s", service, got, &out)
		}
	}
}
