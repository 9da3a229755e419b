package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery"
	"github.com/quorumlock/quorumlock/internal/forward"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A forwardingOperator is the Operator of an instance. It forwards each call to the instance that hosts the leader.
type forwardingOperator struct{ discovery *discovery.Instance }

// A forwardedCall is a call of an Operator or of the lock service. It travels as JSON between different releases, so
// its keys must not change.
type forwardedCall struct {
	Method  string        `json:"method"`
	Replica uint64        `json:"replica,omitempty"`
	Groups  []int         `json:"groups,omitempty"`
	Name    string        `json:"name,omitempty"`
	Token   fencing.Token `json:"token,omitempty"`
	Session [3]uint64     `json:"session,omitzero"`
	By      string        `json:"by,omitempty"`
	Reason  string        `json:"reason,omitempty"`

	Holds map[string]string `json:"holds,omitempty"`
	Keys  []string          `json:"keys,omitempty"`

	Service *forward.ServiceRequest `json:"service,omitempty"`
}

const (
	methodRemove   = "remove"
	methodTransfer = "transfer"
	methodRelease  = "release"
	methodClose    = "close"
	methodBackup   = "backup"
	methodRaise    = "raise_tokens"

	methodEndDelays     = "end_delays"
	methodExpireClients = "expire_clients"
)

var errMembersAutomatic = fmt.Errorf("%w: with Options.Discover, the instances choose their replicas: start another instance instead", errs.ErrMember)

func (forwardingOperator) AddReplica(context.Context, uint64, string) error {
	return errMembersAutomatic
}

func (forwardingOperator) ReplaceReplica(context.Context, locktype.Replacement) error {
	return errMembersAutomatic
}

func (o forwardingOperator) RemoveReplica(ctx context.Context, id uint64) error {
	return o.forward(ctx, forwardedCall{Method: methodRemove, Replica: id}, io.Discard)
}

func (o forwardingOperator) TransferLeadership(ctx context.Context, target uint64, groups []int) error {
	return o.forward(ctx, forwardedCall{Method: methodTransfer, Replica: target, Groups: groups}, io.Discard)
}

func (o forwardingOperator) ForceRelease(ctx context.Context, name string, token fencing.Token, audit locktype.Audit) error {
	return o.forward(ctx, forwardedCall{Method: methodRelease, Name: name, Token: token, By: audit.By, Reason: audit.Reason}, io.Discard)
}

func (o forwardingOperator) ForceClose(ctx context.Context, id sessions.ID, audit locktype.Audit) error {
	return o.forward(ctx, forwardedCall{Method: methodClose, Session: [3]uint64{id.Replica, id.Epoch, id.Seq}, By: audit.By, Reason: audit.Reason}, io.Discard)
}

func (o forwardingOperator) RaiseTokens(ctx context.Context, audit locktype.Audit) (fencing.Token, error) {
	var floor strings.Builder
	if err := o.forward(ctx, forwardedCall{Method: methodRaise, By: audit.By, Reason: audit.Reason}, &floor); err != nil {
		return 0, err
	}
	return fencing.ParseToken(floor.String())
}

func (o forwardingOperator) Backup(ctx context.Context, w io.Writer) error {
	return o.forward(ctx, forwardedCall{Method: methodBackup}, w)
}

func (o forwardingOperator) forward(ctx context.Context, c forwardedCall, out io.Writer) error {
	call, _ := json.Marshal(c) // cannot fail for this type
	return discovery.Forwarding(o.discovery).CallLeader(ctx, call, out)
}

// Call carries out a forwardedCall. The sender has validated its arguments, but those that could harm the log or this
// process are checked again.
func (h *hostedReplica) Call(ctx context.Context, call json.RawMessage, out io.Writer) error {
	var c forwardedCall
	if err := json.Unmarshal(call, &c); err != nil {
		return fmt.Errorf("%w: %w", errs.ErrFormat, err)
	}
	o, audit := localOperator{h.Replica.Roster, h.Replica, h.node}, locktype.Audit{By: c.By, Reason: c.Reason}
	switch c.Method {
	case methodRemove:
		return o.RemoveReplica(ctx, c.Replica)
	case methodTransfer:
		if slices.ContainsFunc(c.Groups, func(i int) bool { return i < 0 || i >= len(h.local.Groups) }) {
			return fmt.Errorf("%w: groups %v of %d", errs.ErrInvalid, c.Groups, len(h.local.Groups))
		}
		return o.TransferLeadership(ctx, c.Replica, c.Groups)
	case methodRelease:
		if err := errors.Join(check.Name(c.Name), check.Audit(audit)); err != nil {
			return err
		}
		return o.ForceRelease(ctx, c.Name, c.Token, audit)
	case methodClose:
		if err := check.Audit(audit); err != nil {
			return err
		}
		return o.ForceClose(ctx, sessions.ID{Replica: c.Session[0], Epoch: c.Session[1], Seq: c.Session[2]}, audit)
	case methodRaise:
		if err := check.Audit(audit); err != nil {
			return err
		}
		return h.raiseTokens(ctx, audit, out)
	case methodEndDelays:
		return backup.EndDelays(ctx, h.local, c.Holds)
	case methodExpireClients:
		return h.expireClients(ctx, c.Keys)
	case forward.MethodService:
		return h.forwardedService().Serve(ctx, cmp.Or(c.Service, new(forward.ServiceRequest)), out)
	case methodBackup:
		return o.Backup(ctx, out)
	}
	return fmt.Errorf("%w: the leader's instance is of an older version, which does not know the call %.64q: upgrade it", errs.ErrFormat, c.Method)
}

// raiseTokens raises the tokens to the time on which most instances agree, and writes the floor to out.
func (h *hostedReplica) raiseTokens(ctx context.Context, audit locktype.Audit, out io.Writer) error {
	select {
	case <-h.host.ClocksCompared():
	case <-ctx.Done():
		return ctx.Err()
	}
	floor, err := h.local.RaiseTokens(ctx, audit, h.host.ClockLead)
	if err != nil {
		return err
	}
	_, err = io.WriteString(out, floor.String())
	return err
}
