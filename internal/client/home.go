package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// assumedAddresses is how many addresses a client is taken to have if its route does not say.
	assumedAddresses = 8
	// minSurvey is the least number of attempts in a survey: one address may lead to any of several replicas.
	minSurvey = 8
)

var errForeign = errors.New("replica is of another cluster")

// A home is the cluster that a client belongs to, and what the client has seen of others. Only the goroutine that
// makes and reads its links changes it.
type home struct {
	route    link.Route
	remember func([]byte) error  // stores the cluster beside an identity; may be nil
	stored   protocol.ClusterRef // what it was given last
	now      atomic.Pointer[residence]

	since  time.Duration // by the trust clock: the last renewal there, as of the last attempt
	survey []sighting    // the latest attempts since then
	warned bool          // of another cluster, since the last link
}

// A residence is a client's stay in one cluster. It is not changed once it is shared.
type residence struct {
	cluster protocol.ClusterRef // zero before the first welcome, unless it is pinned or stored
	secret  []byte
	moves   int             // how many stays came before
	left    context.Context // ends when the client follows another cluster
	leave   context.CancelFunc
}

// A sighting is the outcome of one attempt to link.
type sighting struct {
	own   bool
	other string // the name of another cluster that answered, or ""
}

func newHome(route link.Route, secret []byte) *home {
	h := &home{route: route}
	cluster := protocol.ClusterRef{Name: route.Cluster}
	if id := route.Identity; id != nil {
		h.remember = id.Remember
		var stored protocol.ClusterRef
		if json.Unmarshal(id.Cluster, &stored) == nil && (route.Cluster == "" || stored.Name == route.Cluster) {
			cluster, h.stored = stored, stored
		}
	}
	h.moveIn(cluster, secret)
	return h
}

func (h *home) moveIn(cluster protocol.ClusterRef, secret []byte) {
	r := &residence{cluster: cluster, secret: secret}
	r.left, r.leave = context.WithCancel(context.Background())
	if former := h.now.Load(); former != nil {
		r.moves = former.moves + 1
		former.leave()
	}
	h.now.Store(r)
	h.survey = nil
}

// surveyLength is the number of attempts in which each address is tried twice.
func (h *home) surveyLength() int {
	addresses := assumedAddresses
	if h.route.Addresses != nil {
		addresses = h.route.Addresses()
	}
	return max(2*addresses, minSurvey)
}

// attempt records the start of a handshake, and returns the cluster that its hello asks for, or nil for any. renewed is when
// the cluster last renewed the client.
func (h *home) attempt(renewed time.Duration) *protocol.ClusterRef {
	if renewed > h.since {
		h.since, h.survey = renewed, nil
	}
	h.survey = append(h.survey, sighting{})
	h.survey = h.survey[max(len(h.survey)-h.surveyLength(), 0):]
	if r := h.now.Load(); r.cluster.Name != "" {
		return &r.cluster
	}
	return nil
}

// matches reports whether a welcome fits what is known of the client's cluster: its name, and its ID if it has one.
func (h *home) matches(w *protocol.Welcome) bool {
	own := h.now.Load().cluster
	return !w.Foreign && (own.Name == "" || w.Cluster == own.Name) && (own.ID == "" || w.ID == own.ID)
}

// observe records the result of the current handshake, and returns own, which says whether w is of the client's cluster.
func (h *home) observe(w *protocol.Welcome, own bool) bool {
	seen := &h.survey[len(h.survey)-1]
	if seen.own = own; !own {
		seen.other = w.Cluster
	}
	return own
}

// succeededBy reports whether the survey shows that the cluster of w has taken the place of the client's.
func (h *home) succeededBy(w *protocol.Welcome) bool {
	if !w.Healthy && w.RejectReason != "" || len(h.survey) < h.surveyLength() || h.route.Cluster != "" && w.Cluster != h.route.Cluster {
		return false
	}
	// Every address was tried between two answers of it. So it was not just the first to answer when this host's network came back.
	if !slices.Contains(h.survey[:len(h.survey)/2], sighting{other: w.Cluster}) {
		return false
	}
	if w.Parent != "" && w.Parent == h.now.Load().cluster.ID { // a minority of the lost cluster may still answer
		return true
	}
	shown := 0
	for _, s := range h.survey {
		if s.own {
			return false
		}
		if s.other == w.Cluster {
			shown++
		}
	}
	return 2*shown > len(h.survey) // an equal name says little, since most clusters have the default
}

// renewed returns when the last renewal was sent that the cluster acknowledged.
func (u *Client) renewed() (last time.Duration) {
	for _, g := range u.Manager.Groups() {
		last = max(last, g.Lease().Renewed)
	}
	return last
}

// trusts reports whether the client may still rely on its cluster, for itself or for a session.
func (u *Client) trusts() bool {
	return u.Manager.TrustsSessions() || u.Manager.LeaseClock() < u.home.since+sessions.Trust(u.hello.TTL)
}

// isHome is home.matches for a client that has been linked before, and so knows more.
func (u *Client) isHome(w *protocol.Welcome) bool {
	hr := u.Manager
	switch {
	case !u.home.matches(w), w.Groups != len(hr.Groups()):
		return false
	case u.home.now.Load().cluster.ID != "", u.moved, w.RejectReason != "":
		return true
	}
	// A replica of an older version enrols anybody. The client's own cluster never lowers its number, and does not forget it
	// within its trust.
	l, self := hr.Groups()[0].Lease(), hr.ID()
	known := l.Acked && hr.LeaseClock() < l.Renewed+sessions.Trust(u.hello.TTL)
	return w.Client == self || w.Client.Replica > self.Replica && !known
}

// skipForeign returns the error for a welcome from another cluster, and logs it once between two links.
func (u *Client) skipForeign(w *protocol.Welcome) error {
	own, other := u.home.now.Load().cluster, protocol.ClusterRef{Name: w.Cluster, ID: w.ID}
	err := fmt.Errorf("%w, %s, and this client belongs to %s", errForeign, other, own)
	if other == own {
		err = fmt.Errorf("%w of the name %s, or does not know this client", errForeign, own)
	}
	if !u.home.warned {
		u.home.warned = true
		u.log.Warn("an address leads to another cluster: it is skipped", "replica", w.Replica, "err", err)
	}
	return err
}

// follow binds the client to the cluster of w, which has replaced its own. The next hello asks for that cluster.
func (u *Client) follow(w *protocol.Welcome) {
	other := protocol.ClusterRef{Name: w.Cluster, ID: w.ID}
	u.log.Warn("the cluster of this client is gone: it follows the one in its place", "err", fmt.Errorf("%w: %s", errForeign, other))
	u.hello.MaxPreviousNumber, u.hello.Client = max(u.hello.MaxPreviousNumber, u.hello.Client), 0
	if !u.Resumable() {
		u.hello.Secret = newSecret()
	}
	u.home.moveIn(other, u.hello.Secret)
}

// move is follow for a running client, which loses all its sessions. It returns the error of the current handshake.
func (u *Client) move(w *protocol.Welcome) error {
	hr := u.Manager
	if w.Groups != len(hr.Groups()) { // names would be looked for in the wrong groups
		hr.Fail(fmt.Errorf("%w: the cluster has %d now, and had %d: open the client anew", errs.ErrGroups, w.Groups, len(hr.Groups())))
		return errs.ErrGroups
	}
	u.follow(w)
	u.moved, u.home.since = true, hr.LeaseClock()
	u.onMove()
	hr.LoseAll()
	return errMoved
}

// accept records that the client's cluster has welcomed it.
func (u *Client) accept(w *protocol.Welcome) {
	u.home.warned = false
	u.settle(protocol.ClusterRef{Name: w.Cluster, ID: w.ID})
}

// settle notes the cluster that has welcomed the client, or has got an id since.
func (u *Client) settle(cluster protocol.ClusterRef) {
	h := u.home
	r := *h.now.Load()
	if r.cluster.ID == "" {
		r.cluster = cluster
		h.now.Store(&r)
	}
	if h.remember == nil || r.cluster == h.stored {
		return
	}
	h.stored = r.cluster
	text, _ := json.Marshal(r.cluster) // it has nothing that could fail
	if err := h.remember(text); err != nil {
		u.log.Warn("the cluster is not stored beside the identity: the next process accepts any", "err", err)
	}
}

// dialSlots connects to the next address for the fast tier.
func (h *home) dialSlots(ctx context.Context) (link.Stream, error) {
	if h.route.DialSlot != nil {
		return h.route.DialSlot(ctx)
	}
	return h.route.Dial(ctx)
}
