package main

import (
	"encoding/json"
	"net/http"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
)

// A store stands for the service's database. It outlives every cluster, and refuses a write whose token is older than
// one that it has seen.
type store struct {
	guard   fencing.MemGuard
	history *history
}

// ServeHTTP takes one write. It also records a refused write, so that the fence hides no second holder from the audit.
func (s *store) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	var w write
	if err := json.NewDecoder(r.Body).Decode(&w); err != nil {
		http.Error(rw, "the body is not a write", http.StatusBadRequest)
		return
	}
	token, err := httpfence.Token(r.Header)
	if err != nil {
		httpfence.Refuse(rw, err)
		return
	}
	s.history.addWrite(w)
	if err := s.guard.Admit(r.Context(), httpfence.Resource(r), token); err != nil {
		httpfence.Refuse(rw, err)
	}
}
