package replica

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// bootstrap takes a round in which nobody knows of a cluster. It confirms the set of storages if all have answered, and founds
// the cluster if all had confirmed that set.
func (n *Newcomer) bootstrap(answers []answer) (Wait, error) {
	if n.cfg.Join {
		return Wait{Reason: fmt.Sprintf("%s is empty, no cluster answers at the listed addresses, and Join forbids a bootstrap: "+
			"check Dir and its volume. Unset Join only to begin a new cluster, or to restore a backup", n.dir.path)}, nil
	}
	if obstacles := n.obstacles(answers); len(obstacles) > 0 {
		n.empty = time.Time{}
		return Wait{Reason: fmt.Sprintf("waiting to bootstrap the cluster, which needs all %d addresses: %s",
			len(n.cfg.Peers), strings.Join(obstacles, "; "))}, nil
	}
	switch alone := len(answers) == 0; { // then it can ask nobody, but a leader keeps dialling a lost member
	case alone && n.sought.Load():
		return Wait{Reason: "a running cluster has a member at this address, and Peers names no other: give all replicas the same Peers"}, nil
	case alone && time.Since(n.since) < max(n.cfg.ElectionTimeout, time.Second):
		return Wait{Reason: "waiting a moment to bootstrap a cluster of one, in case this address belongs to another"}, nil
	case n.cfg.RestoreErr != nil:
		return Wait{}, n.cfg.RestoreErr
	}
	f := n.dir.discovery
	founders := []founder{{n.cfg.Address, f.Storage}}
	for _, a := range answers {
		founders = append(founders, founder{a.address, a.Storage})
	}
	slices.SortFunc(founders, func(a, b founder) int { return hostport.Compare(a.Address, b.Address) })
	founding := n.founding(founders)
	n.dir.mu.Lock()
	if n.seen != founding || n.empty.IsZero() {
		n.seen, n.empty = founding, time.Now()
	}
	n.dir.mu.Unlock()
	unconfirmed := Wait{Reason: "waiting to bootstrap the cluster: all addresses are empty, and have yet to confirm that"}
	switch {
	case founding != f.Founding:
		// Another may be about to found the former set, and would need this one for a majority.
		if f.Founding != "" && slices.ContainsFunc(answers, func(a answer) bool { return a.Seen != founding }) {
			return unconfirmed, nil
		}
		return Wait{}, n.confirm(founding, founders)
	case slices.ContainsFunc(answers, func(a answer) bool { return a.Confirmed != founding }):
		return unconfirmed, nil
	}
	return Wait{}, n.found()
}

// AllEmptyFor returns for how long no former cluster can have had a replica at a listed address. It is for after Run.
func (n *Newcomer) AllEmptyFor() time.Duration {
	switch {
	case len(n.cfg.Peers) == 1:
		return time.Since(n.since)
	case n.empty.IsZero():
		return 0
	}
	return time.Since(n.empty)
}

// obstacles says which addresses keep a cluster from being bootstrapped, and why.
func (n *Newcomer) obstacles(answers []answer) (all []string) {
	for _, a := range answers {
		why := ""
		switch {
		case a.err != nil:
			why = a.err.Error()
		case !slices.EqualFunc(a.Peers, n.cfg.Peers, hostport.Same):
			why = fmt.Sprintf("its Peers have %q in place of %q", lacking(a.Peers, n.cfg.Peers), lacking(n.cfg.Peers, a.Peers))
		case a.Join:
			why = "it has Join, which forbids a bootstrap"
		case a.Groups != n.cfg.Groups:
			why = fmt.Sprintf("its Groups are %d, not %d", a.Groups, n.cfg.Groups)
		case a.Backup != n.cfg.Backup && n.cfg.RestoreErr == nil:
			why = "its Restore is another backup, or only one of the two has one"
		default:
			continue
		}
		all = append(all, a.address+": "+peer.Printable(why))
	}
	return all
}

// lacking returns the addresses of a list that another lacks.
func lacking(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(a string) bool {
		return slices.ContainsFunc(other, func(b string) bool { return hostport.Same(a, b) })
	})
}

// founding is a digest of all that the initial members must agree on. It tells a cluster from an earlier one of the same name.
func (n *Newcomer) founding(founders []founder) string {
	h := sha256.New()
	_, _ = fmt.Fprintln(h, n.cfg.Groups, n.cfg.Backup) // a hash never fails
	for _, f := range founders {
		_, _ = fmt.Fprintln(h, hostport.Canonical(f.Address), f.Storage)
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:16])
}

// confirm agrees to a set of storages, unless most of one that it agreed to before are gone: those may have formed a cluster
// that this directory never heard of.
func (n *Newcomer) confirm(founding string, founders []founder) error {
	f := n.dir.discovery
	var kept []peer.Storage
	for _, other := range founders {
		if f.Founding == "" || slices.Contains(f.Kept, other.Storage) {
			kept = append(kept, other.Storage)
		}
	}
	if 2*len(kept) > len(f.Founders) {
		f.Founding, f.Founders, f.Kept = founding, founders, kept
	} else {
		f.Heard = true
	}
	return n.dir.writeDiscovery(f)
}

// found takes this directory's id in the set that it has confirmed.
func (n *Newcomer) found() error {
	f := n.dir.discovery
	f.Replica = uint64(1 + slices.IndexFunc(f.Founders, func(other founder) bool { return other.Storage == f.Storage }))
	if err := n.dir.writeDiscovery(f); err != nil {
		return err
	}
	n.cfg.Logger.Info("bootstrapping a new cluster: all addresses were empty", "replica", f.Replica)
	return nil
}
