package replica

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// apply asks a member for admission: the leader if it can, so that as a rule one member bounds the rate.
func (n *Newcomer) apply(ctx context.Context, answers []answer) (Wait, error) {
	admitters := slices.DeleteFunc(slices.Clone(answers), func(a answer) bool { return !a.canAdmit() })
	if len(admitters) == 0 {
		return n.unadmitted(answers), nil
	}
	f := n.dir.discovery
	address := admitters[max(slices.IndexFunc(admitters, func(a answer) bool { return a.Leads }), 0)].address
	a := ask(ctx, n.peers, address, peer.Query{Applicant: &peer.Applicant{Address: n.cfg.Address, Storage: f.Storage}})
	why := "it has not answered that"
	switch {
	case a.err != nil:
		why = a.err.Error()
	case a.Admission == nil:
	case a.Admission.Spent:
		return Wait{Reason: "waiting to join: this directory is a copy of one that has taken part, and asks again as a new one"},
			n.dir.writeDiscovery(newDiscovery(f.Cluster, f.Address, true))
	case a.Admission.Replica != 0 && a.Admission.Replica <= math.MaxUint32:
		f.Replica, f.Replaces, f.Founding, f.Founders, f.Kept = a.Admission.Replica, a.Admission.Replaces, a.Founding, nil, nil
		n.cfg.Logger.Info("joining under a new id: the directory was empty", "replica", f.Replica, "replaces", f.Replaces)
		return Wait{}, n.dir.writeDiscovery(f)
	default:
		why = a.Admission.Why
	}
	return Wait{Reason: fmt.Sprintf("waiting to be admitted by %s: %s", address, peer.Printable(why))}, nil
}

// unadmitted says why no member can be asked.
func (n *Newcomer) unadmitted(answers []answer) Wait {
	if slices.ContainsFunc(answers, func(a answer) bool { return a.Quorum }) {
		return Wait{Reason: "waiting to be admitted: no member has Options.Peers. Restart one with it"}
	}
	var states []string
	for _, a := range answers {
		state := "empty"
		if a.isReplica() {
			state = fmt.Sprint("replica ", a.Replica)
		} else if a.err != nil {
			state = a.err.Error()
		}
		states = append(states, a.address+": "+state)
	}
	reason := peer.Printable("this directory is empty, and waits for a majority of the cluster to admit it (" + strings.Join(states, "; ") + ")")
	if advice := recoveryAdvice(answers, len(n.cfg.Peers)); advice != "" {
		return Wait{Reason: reason + ". " + advice, NoMajority: true}
	}
	return Wait{Reason: reason}
}
