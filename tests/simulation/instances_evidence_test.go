package simulation

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// A wrong list may give a second cluster only while no instance has evidence of it. This file judges that from the
// answers, the network and Status alone.

// How long evidence must last before an instance has to have acted on it.
const (
	foundingNoticeTime  = 8 * time.Second // less than a grace period
	successorNoticeTime = maxAnswerAge    // its voters may be newer than the answer
)

// A witness is what one life of an instance can know. The world's mutex guards answer and namedAt.
type witness struct {
	answer  []string          // the latest usable one
	namedAt map[string]moment // by address

	followed quorumlock.Status // when it last served
	servedAt moment
	// The last moments at which it had no evidence of a running cluster that it does not follow, and none that the list
	// names that cluster in place of its own.
	unawareAt, listedAt moment
}

func serves(s quorumlock.Status) bool {
	return s.Ready && s.ClusterID != ""
}

// A view is an instance at one poll.
type view struct {
	*pod
	*witness
	status quorumlock.Status
}

func (v view) leads() bool {
	return serves(v.status) && !v.status.Client && v.status.Groups[0].Leader == v.status.ReplicaID
}

// countVoters returns how many of the voters, given as addresses by ID, match.
func countVoters(voters map[uint64]string, match func(address string) bool) (n int) {
	for _, address := range voters {
		if match(address) {
			n++
		}
	}
	return n
}

func (v view) lists(address string) bool { return slices.Contains(v.answer, address) }

// knowsOf reports whether v has reason to take the cluster of leader for its deployment's.
func (v view) knowsOf(leader view, now moment) bool {
	wasNamed := func(address string) bool { return v.namedAt[address] > max(v.servedAt, now-maxAnswerAge, 0) }
	hasFollowed := v.followed.ClusterID == leader.status.ClusterID && v.followed.Voters[leader.status.ReplicaID] != ""
	return v.lists(v.address) && (leader.lists(v.address) || hasFollowed || countVoters(leader.status.Voters, wasNamed) == len(leader.status.Voters))
}

func (v view) listsAllVoters(s quorumlock.Status) bool {
	return countVoters(s.Voters, v.lists) == len(s.Voters)
}

// mustYieldTo reports whether the list of v names the cluster of leader in place of its own, or the two clusters list
// each other. One of the latter must yield.
func (v view) mustYieldTo(leader view) bool {
	isMutual := leader.lists(v.address) && v.leads() && leader.listsAllVoters(v.status)
	return v.listsAllVoters(leader.status) && (isMutual || 2*countVoters(v.status.Voters, v.lists) <= len(v.status.Voters))
}

// auditEvidence records the instances that serve in spite of evidence.
func (w *fleet) auditEvidence() {
	var views []view
	for _, p := range read(w.world, &w.pods) {
		if l := read(w.world, &p.life); l != nil {
			views = append(views, view{p, read(w.world, &p.witness), l.node.Status()})
		}
	}
	now := w.now()
	for _, v := range views {
		var isAware, isSucceeded bool
		for _, leader := range views {
			if leader.leads() && leader.status.ClusterID != v.status.ClusterID && w.net.Connected(v.host, leader.host) {
				w.note(func() {
					isAware, isSucceeded = isAware || v.knowsOf(leader, now), isSucceeded || v.mustYieldTo(leader)
				})
			}
		}
		if !isAware {
			v.unawareAt = now
		}
		if !isSucceeded || !serves(v.status) {
			v.listedAt = now
		}
		if !serves(v.status) {
			continue
		}
		if w.firstServed[v.status.ClusterID] == 0 {
			w.firstServed[v.status.ClusterID] = now
		}
		if first := w.firstServed[v.status.ClusterID]; now-first <= w.Election && first-v.unawareAt > foundingNoticeTime {
			w.surprise("%s serves in a new cluster, although it could reach a running one since %v", v.name, v.unawareAt)
		}
		if now-v.listedAt > successorNoticeTime {
			w.surprise("%s serves, although it could reach another listed cluster since %v", v.name, v.listedAt)
		}
		v.followed, v.servedAt = v.status, now
	}
}

// onFounding records that p starts the first replica of a cluster.
func (w *fleet) onFounding(p *pod) {
	w.note(func() { w.history.Foundings = append(w.history.Foundings, w.now()) })
	if !p.mayFound {
		w.surprise("%s has Join, and founds a cluster", p.name)
	} else if at := read(w.world, &p.misledAt); at != 0 && w.now()-at < w.TTL {
		w.finish(w.begin(misledFounding, "", p.name), w.TTL)
	}
}
