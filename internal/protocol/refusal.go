package protocol

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Rejection is why a replica does not do what a client asks. The zero Refusal is none.
type Rejection struct {
	Denied string               `json:"Denied,omitempty"` // by the application, and why
	Busy   string               `json:"Busy,omitempty"`
	Quota  *locktype.QuotaError `json:"Quota,omitempty"`
}

// RejectionFor returns the refusal that carries err over a link.
func RejectionFor(err error) (r Rejection) {
	switch {
	case err == nil, errors.As(err, &r.Quota):
		return r
	case errors.Is(err, link.ErrCrowded):
		return Rejection{Busy: err.Error()}
	}
	return Rejection{Denied: cmp.Or(err.Error(), "no reason given")}
}

// Err returns the error that the refusal carries, or nil.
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

// Kind is what the refusal counts as.
func (r *Rejection) Kind() locktype.Refusal {
	switch {
	case r.Denied != "":
		return locktype.RefusalDenied
	case r.Quota != nil:
		return locktype.RefusalQuota
	}
	return locktype.RefusalBusy
}

// A RequestRejection says why a replica took a request out of a batch.
type RequestRejection struct {
	RequestID
	Pending bool `json:"Late"` // it is not decided yet, and another verdict follows
	Rejection
}

// A RequestID identifies an acquire or a call of a client by its number.
type RequestID struct {
	Group   int    `json:"Group"`
	Session uint64 `json:"Session"`
	Hold    uint64 `json:"Hold"`
	Call    uint64 `json:"Call"`
}
