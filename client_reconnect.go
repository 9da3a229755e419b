package quorumlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/sessions"
)

// reconnectLoop keeps the client linked until the node ends.
func (u *uplink) reconnectLoop() {
	n := u.n
	stream, client := u.begun, n.id()
	for {
		begun, replica := n.age(), u.replica // nobody else changes it
		n.log.Log(n.ctx, u.news(slog.LevelInfo), "linked to a replica", "replica", replica)
		if err := u.follow(u.metered.Stream(stream), client); n.ctx.Err() == nil {
			n.log.Log(n.ctx, u.news(slog.LevelInfo), "link to a replica ended", "replica", replica, "err", err)
			n.unlinked()
		}
		if n.age()-begun < maxBackoff { // whatever ends it at once is not to be met again and again without a pause
			n.later(u.jitter.around(maxBackoff))
		}
		again, w, err := u.connect(n.ctx)
		if err != nil {
			return
		}
		stream, client = again, w.Client
	}
}

// follow acts on what a replica says, until the link ends.
func (u *uplink) follow(stream link.Stream, client sessions.ID) error {
	n := u.n
	defer stream.Close()
	defer context.AfterFunc(n.ctx, stream.Close)()
	if client != n.id() || u.moved {
		u.moved = false
		u.log.Warn("the cluster has forgotten this client: it begins anew", "client", client.Replica)
		n.beginAnew(client, u.hello.First)
	}
	u.use(stream)
	defer u.use(nil)
	link.Direct(stream, func(frame []byte) bool { return u.hear(frame) == nil }, u)
	watched := make(chan struct{})
	defer close(watched)
	n.loops.Go(func() { u.watch(stream, watched) })
	for {
		frame, err := stream.Receive()
		if err != nil {
			return err
		}
		if err := u.hear(frame); err != nil {
			return err
		}
	}
}

// use has everything sent over another link, or over none.
func (u *uplink) use(stream link.Stream) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.since = u.n.trust()
	u.stream.Store(nil)
	if stream != nil {
		u.stream.Store(&stream)
		u.n.bell.ring() // for those who have something to ask
	} else {
		for number, c := range u.questions {
			delete(u.questions, number)
			close(c)
		}
	}
}

// watch ends a link over which no renewal was acknowledged for too long: the replica may be cut off, or the
// link swallow what is sent. Enough of the trust in the sessions is left then to try others.
func (u *uplink) watch(stream link.Stream, over <-chan struct{}) {
	n := u.n
	often := n.ElectionTimeout // a session that is opened meanwhile lives for five of them at least
	for wait := time.Duration(0); n.later(wait, over) && !isClosed(over); {
		wait = often
		for _, g := range n.allGroups() {
			wait = min(wait, u.patience(g))
		}
		if wait <= 0 {
			n.log.Log(n.ctx, u.news(slog.LevelWarn), "no renewal succeeds over this link: trying another replica")
			stream.Close()
			return
		}
	}
}

// news is the level at which a client logs that its link changes. Without a majority no link lasts, and healthLoop says why.
// Links to slots are many, and their end matters only if a session is lost.
func (u *uplink) news(level slog.Level) slog.Level {
	if u.inSlot || u.n.silence() >= u.n.patience() {
		return slog.LevelDebug
	}
	return level
}

// connect tries one replica after the other until one welcomes the client.
func (u *uplink) connect(ctx context.Context) (link.Stream, welcome, error) {
	var why error
	keepUntil := 0 // that a quorum is missing says more than the failures of the next attempts, at the replicas that are missing
	if u.n != nil {
		if told := u.n.missing(); told != "" { // over the link that has just ended
			why, keepUntil = outageRefusal(told), assumedAddresses
		}
	}
	timeouts := 0
	for backoff, tries := minBackoff, 0; ; backoff, tries = min(2*backoff, 4*maxBackoff), tries+1 {
		stream, w, err := u.greet(ctx, u.greetTimeout(tries, timeouts))
		if err == nil || u.n == nil && (errors.Is(err, ErrDenied) || err == ErrTakenOver) {
			return stream, w, err
		}
		if errors.Is(err, context.DeadlineExceeded) {
			timeouts++
		}
		wait := backoff
		if missing, ok := errors.AsType[outageRefusal](err); ok {
			why, keepUntil, wait = err, tries+assumedAddresses, max(wait, u.outagePause(tries))
			timeouts = 0 // it has answered in time, so the silent ones are ill, and not far away
			if u.n != nil {
				u.miss(string(missing))
			}
		} else if tries >= keepUntil {
			if why == nil || ctx.Err() == nil { // else ctx ended the attempt, which is no reason
				why = err
			}
			if u.n != nil && tries > 0 {
				u.miss(fmt.Sprintf("no replica answers this client: %v", why))
			}
		}
		if backoff < 4*maxBackoff && 2*backoff >= 4*maxBackoff { // once: the first attempts may meet a restart
			u.log.Warn("no replica accepts this client yet: trying again", "err", why)
		}
		// Jitter, since all clients of a replica that ends come at once.
		pause := time.NewTimer(u.jitter.around(u.capPause(wait)))
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return nil, w, withCtx(fmt.Errorf("%w: %w", ErrNoQuorum, why), ctx.Err())
		}
	}
}

func (u *uplink) greet(ctx context.Context, timeout time.Duration) (link.Stream, welcome, error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if u.home != nil {
		u.home.attempt(u.renewed())
		u.hello.Home = u.home.asked()
	}
	u.hello.Link++
	stream, err := u.dial(ctx)
	if err != nil {
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = errors.Join(err, ctx.Err())
		}
		return nil, welcome{}, err
	}
	stop := context.AfterFunc(ctx, stream.Close)
	w, err := u.exchange(stream)
	if !stop() {
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		stream.Close()
		return stream, w, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.greeted = time.Since(begun)
	return stream, w, nil
}

// errNoIdentity is why a client that can be resumed turns away from a replica of an older version. That begins no incarnation, but shows what
// the former one holds, which may rely on it.
var errNoIdentity = fmt.Errorf("%w: replica is of an older version, which knows no identities: upgrade it", ErrFormat)

func (u *uplink) exchange(stream link.Stream) (w welcome, err error) {
	u.hello.Known = nil
	if u.n != nil && !u.moved {
		for _, g := range u.n.allGroups() {
			u.hello.Known = append(u.hello.Known, g.known())
		}
	}
	if err := stream.Send(jsonFrame(frameHello, u.hello)); err != nil {
		return w, err
	}
	frame, err := stream.Receive()
	if err == nil && len(frame) > 0 && frame[0] == frameConfirm {
		if err = stream.Send([]byte{frameConfirm}); err == nil {
			frame, err = stream.Receive()
		}
	}
	switch {
	case err != nil:
		return w, err
	case len(frame) == 0 || frame[0] != frameWelcome:
		return w, fmt.Errorf("%w: no welcome", errLink)
	}
	if err = readJSON(frame, &w); err == nil && u.home != nil {
		err = u.checkHome(&w)
	} else if l, ok := stream.(*slotLink); ok {
		w.Cluster = l.table(w.Cluster)
	}
	switch err = cmp.Or(err, w.refusal.err()); {
	case err != nil:
	case w.TakenOver:
		if err = ErrTakenOver; u.n != nil {
			u.n.fail(err)
		}
	case w.Refused != "":
		err = welcomeError(w.Refused)
	case w.Groups < 1 || w.Groups > maxGroups:
		err = fmt.Errorf("%w: a welcome with %d groups, must be 1 to %d", errLink, w.Groups, maxGroups)
	case u.resumable() && w.First == 0:
		err = errNoIdentity
	default:
		err = u.recognize(&w)
	}
	if err == nil {
		u.hello.Client, u.hello.First = w.Client.Replica, w.First
		if u.home != nil {
			u.home.warned = false
			u.settle(clusterRef{Name: w.Cluster, ID: w.ID})
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.replica = w.Replica
	return w, err
}

// recognize reports whether a replica of the client's cluster may be spoken to. A slot that has lost its table is another cluster
// than before. Its client needs a secret that nobody there has seen: its number there says nothing about that which it had.
func (u *uplink) recognize(w *welcome) error {
	switch n := u.n; {
	case n == nil:
		u.cluster = w.Cluster
	case u.home == nil && w.Cluster != u.cluster:
		u.cluster, u.moved, u.hello.Client, u.hello.Secret = w.Cluster, true, 0, newSecret()
		return errMoved
	case !u.moved && w.Client.Replica < n.id().Replica:
		return errBehind
	}
	return nil
}

var errMoved = errors.New("quorumlock: replica is of another cluster than before")

// errBehind is why a client turns away from a replica that has not applied yet that the client was forgotten and began
// anew. Were it to speak under its former number and then under the present one again, it would number its batches
// from 1 once more, and the cluster would take them for those that it has applied.
var errBehind = errors.New("quorumlock: replica knows only a former incarnation of this client")

func newSecret() []byte {
	secret := make([]byte, sha256.Size)
	_, _ = rand.Read(secret) // it never fails
	return secret
}
