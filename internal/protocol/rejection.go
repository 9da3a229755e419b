package protocol

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Rejection is the wire form of the reason why a replica rejects a client's request. The zero value means no
// rejection.
type Rejection struct {
	Denied string               `json:"Denied,omitempty"` // why the application denied the request
	Busy   string               `json:"Busy,omitempty"`   // why the replica is too busy for the request
	Quota  *locktype.QuotaError `json:"Quota,omitempty"`  // the quota that the request exceeds
}

// RejectionFor converts err to a Rejection.
func RejectionFor(err error) (r Rejection) {
	switch {
	case err == nil, errors.As(err, &r.Quota):
		return r
	case errors.Is(err, link.ErrTooManyPending):
		return Rejection{Busy: err.Error()}
	}
	return Rejection{Denied: cmp.Or(err.Error(), "no reason given")}
}

// Err converts r back to an error. It returns nil for the zero Rejection.
func (r *Rejection) Err() error {
	switch {
	case r.Denied != "":
		return fmt.Errorf("%w: %s", errs.ErrDenied, r.Denied)
	case r.Quota != nil:
		return r.Quota
	case r.Busy != "":
		return fmt.Errorf("%w: %s", errs.ErrBusy, r.Busy)
	}
	return nil
}

// Kind returns the category under which metrics count the rejection.
func (r *Rejection) Kind() locktype.Refusal {
	switch {
	case r.Denied != "":
		return locktype.RefusalDenied
	case r.Quota != nil:
		return locktype.RefusalQuota
	}
	return locktype.RefusalBusy
}

// A RequestRejection tells a client why a replica removed a request from the batch of commands that the client
// proposed. Here and in RequestID, some JSON keys differ from the field names, because the wire format cannot change.
type RequestRejection struct {
	RequestID
	// Pending means that there is no decision yet: the request was removed because its authorization is still in
	// progress. A second RequestRejection follows with the decision. A zero Rejection in that one means that the
	// request is allowed, and the client resends it.
	Pending bool `json:"Late"`
	Rejection
}

// A RequestID identifies a client's request within a Raft group. An acquire sets Session and RequestSeq, and any other
// request sets Call.
type RequestID struct {
	Group      int    `json:"Group"`
	Session    uint64 `json:"Session"` // number of the session within the client
	RequestSeq uint64 `json:"Hold"`    // number of the acquire within the session
	Call       uint64 `json:"Call"`    // number that matches a command with its response
}
