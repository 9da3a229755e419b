package client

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
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

// reconnectLoop keeps the client linked until the node ends.
func (u *Uplink) reconnectLoop() {
	hr := u.Holder
	stream, client := u.begun, hr.ID()
	for {
		begun, replica := hr.Age(), u.replica // nobody else changes it
		hr.Log.Log(hr.Ctx, u.news(slog.LevelInfo), "linked to a replica", "replica", replica)
		if err := u.follow(stream, client); hr.Ctx.Err() == nil {
			hr.Log.Log(hr.Ctx, u.news(slog.LevelInfo), "link to a replica ended", "replica", replica, "err", err)
			hr.CountBrokenLink()
		}
		if u.retireDormant(stream) {
			hr.Fail(errs.ErrClosed)
			return
		}
		hr.Wake()
		if hr.Age()-begun < backoff.DefaultMax { // whatever ends it at once is not to be met again and again without a pause
			hr.Sleep(u.jitter.Around(backoff.DefaultMax))
		}
		again, w, err := u.connect(hr.Ctx)
		if err != nil {
			return
		}
		stream, client = again, w.Client
	}
}

// follow acts on what a replica says, until the link ends.
func (u *Uplink) follow(stream link.Stream, client sessions.ID) error {
	hr := u.Holder
	defer stream.Close()
	defer context.AfterFunc(hr.Ctx, stream.Close)()
	if u.carrier != nil {
		defer u.carrier.Close()
	}
	if client != hr.ID() || u.moved {
		u.moved = false
		u.log.Warn("the cluster has forgotten this client: it begins anew", "client", client.Replica)
		hr.BeginIncarnation(client, u.hello.First)
	}
	u.use(stream)
	defer u.use(nil)
	u.hearInline(stream)
	watched := make(chan struct{})
	defer close(watched)
	hr.Goroutines.Go(func() { u.watch(stream, watched) })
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
func (u *Uplink) use(stream link.Stream) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.since = u.Holder.Trust()
	u.stream.Store(nil)
	clear(u.pushed)
	u.departure.wanted.Store(false)
	if stream != nil {
		u.stream.Store(&stream)
		u.Holder.Changed.Notify() // for those who have something to ask
	} else {
		for number, c := range u.questions {
			delete(u.questions, number)
			close(c)
		}
	}
}

// watch ends a link over which no renewal was acknowledged for too long: the replica may be cut off, or the
// link swallow what is sent. Enough of the trust in the sessions is left then to try others.
func (u *Uplink) watch(stream link.Stream, over <-chan struct{}) {
	hr := u.Holder
	often := hr.ElectionTimeout // a session that is opened meanwhile lives for five of them at least
	for wait := time.Duration(0); hr.Sleep(wait, over) && !proc.IsClosed(over); {
		if u.inSlot && hr.ParkWatch(func() { u.watch(stream, over) }, over) {
			return
		}
		if u.leaveSlow(stream) {
			return
		}
		wait = often
		for _, g := range hr.Groups() {
			wait = min(wait, u.patience(g)+u.allowance(acknowledgeWaits))
		}
		if wait <= 0 {
			hr.Log.Log(hr.Ctx, u.news(slog.LevelWarn), "no renewal succeeds over this link: trying another replica")
			if l, ok := stream.(*slotLink); ok {
				l.ways.timedOut(l)
			}
			stream.Close()
			return
		}
	}
}

// news is the level at which a client logs that its link changes. Without a majority no link lasts, and health.Log says why.
// Links to slots are many, and their end matters only if a session is lost.
func (u *Uplink) news(level slog.Level) slog.Level {
	if u.inSlot || u.Holder.Silence() >= u.Holder.LossTimeout() {
		return slog.LevelDebug
	}
	return level
}

// connect tries one replica after the other until one welcomes the client.
func (u *Uplink) connect(ctx context.Context) (link.Stream, protocol.Welcome, error) {
	var why error
	keepUntil := 0 // that a quorum is missing says more than the failures of the next attempts, at the replicas that are missing
	if u.Holder != nil {
		if told := u.Holder.Outage(); told != "" { // over the link that has just ended
			why, keepUntil = outageRefusal(told), assumedAddresses
		}
	}
	timeouts, warned := 0, false
	retry := backoff.Exponential{Min: backoff.DefaultMin, Max: 4 * backoff.DefaultMax}
	for tries := 0; ; tries++ {
		stream, w, err := u.greet(ctx, u.greetTimeout(tries, timeouts)+u.allowance(greetWaits))
		if err == nil || u.Holder == nil && (errors.Is(err, errs.ErrDenied) || err == errs.ErrTakenOver) {
			return stream, w, err
		}
		if errors.Is(err, context.DeadlineExceeded) {
			timeouts++
			u.scheduling.Probe()
		}
		delay := retry.Next()
		wait := delay
		if missing, ok := errors.AsType[outageRefusal](err); ok {
			why, keepUntil, wait = err, tries+assumedAddresses, max(wait, u.outagePause(tries))
			timeouts = 0 // it has answered in time, so the silent ones are ill, and not far away
			if u.Holder != nil {
				u.miss(string(missing))
			}
		} else if tries >= keepUntil {
			if why == nil || ctx.Err() == nil { // else ctx ended the attempt, which is no reason
				why = err
			}
			if u.Holder != nil && tries > 0 {
				u.miss(fmt.Sprintf("no replica answers this client: %v", why))
			}
		}
		if !warned && 2*delay >= retry.Max { // the first attempts may meet a restart
			warned = true
			u.log.Warn("no replica accepts this client yet: trying again", "err", why)
		}
		// Jitter, since all clients of a replica that ends come at once.
		pause := time.NewTimer(u.jitter.Around(u.capPause(wait)))
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return nil, w, errs.WithContext(fmt.Errorf("%w: %w", errs.ErrNoQuorum, why), ctx.Err())
		}
	}
}

func (u *Uplink) greet(ctx context.Context, timeout time.Duration) (link.Stream, protocol.Welcome, error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if u.home != nil {
		u.home.attempt(u.renewed())
		u.hello.Home = u.home.asked()
	}
	u.hello.Link++
	stream, err := u.nextStream(ctx)
	if err != nil {
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = errors.Join(err, ctx.Err())
		}
		return nil, protocol.Welcome{}, err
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
	if !u.inSlot {
		out := newOutbox(u.metered.Stream(stream))
		u.carry(out, &w)
		stream = out
	} else if outboxOf(stream) == nil && carried(stream) == nil && !link.IsDirect(stream) { // to an owner of an older version
		stream = newOutbox(stream)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.greeted, u.spared = time.Since(begun), w.Dormancy
	return stream, w, nil
}

// carry has a new link carry those to slots too, if its replica can do that.
func (u *Uplink) carry(out *outbox, w *protocol.Welcome) {
	u.multiplexes.Store(w.Streams)
	u.carriers.noteOwners(w.Owners)
	if u.carrier = nil; w.Streams {
		u.carrier = u.carriers.add(w.Replica, out, 0)
	}
}

// errNoIdentity is why a client that can be resumed turns away from a replica of an older version. That begins no incarnation, but shows what
// the former one holds, which may rely on it.
var errNoIdentity = fmt.Errorf("%w: replica is of an older version, which knows no identities: upgrade it", errs.ErrFormat)

func (u *Uplink) exchange(stream link.Stream) (w protocol.Welcome, err error) {
	u.hello.Known = nil
	if u.Holder != nil && !u.moved {
		for _, g := range u.Holder.Groups() {
			u.hello.Known = append(u.hello.Known, g.Checksum())
		}
	}
	if err := stream.Send(protocol.JSONFrame(protocol.FrameHello, u.hello)); err != nil {
		return w, err
	}
	frame, err := stream.Receive()
	if err == nil && len(frame) > 0 && frame[0] == protocol.FrameConfirm {
		if err = stream.Send([]byte{protocol.FrameConfirm}); err == nil {
			frame, err = stream.Receive()
		}
	}
	switch {
	case err != nil:
		return w, err
	case len(frame) == 0 || frame[0] != protocol.FrameWelcome:
		return w, fmt.Errorf("%w: no welcome", protocol.ErrMalformed)
	}
	if err = protocol.ReadJSON(frame, &w); err == nil && u.home != nil {
		err = u.checkHome(&w)
	} else if l, ok := stream.(*slotLink); ok {
		if w.Cluster = l.table(w.Cluster); err == nil && w.Refused == "" {
			l.ways.welcomed(l, w.Replica)
		}
	}
	switch err = cmp.Or(err, w.Refusal.Err()); {
	case err != nil:
	case w.TakenOver && u.detaching.Load():
		err = errDetached
		u.Holder.Fail(err)
	case w.TakenOver:
		if err = errs.ErrTakenOver; u.Holder != nil {
			u.Holder.Fail(err)
		}
	case w.Refused != "":
		err = welcomeError(w.Refused)
	case w.Groups < 1 || w.Groups > limits.MaxGroups:
		err = fmt.Errorf("%w: a welcome with %d groups, must be 1 to %d", protocol.ErrMalformed, w.Groups, limits.MaxGroups)
	case u.Resumable() && w.First == 0:
		err = errNoIdentity
	default:
		err = u.recognize(&w)
	}
	if err == nil {
		u.hello.Client, u.hello.First = w.Client.Replica, w.First
		if u.home != nil {
			u.home.warned = false
			u.settle(protocol.ClusterRef{Name: w.Cluster, ID: w.ID})
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.replica = w.Replica
	return w, err
}

// recognize reports whether a replica of the client's cluster may be spoken to. A slot that has lost its table is another cluster
// than before. Its client needs a secret that nobody there has seen: its number there says nothing about that which it had.
func (u *Uplink) recognize(w *protocol.Welcome) error {
	switch hr := u.Holder; {
	case hr == nil:
		u.cluster = w.Cluster
	case u.home == nil && w.Cluster != u.cluster:
		u.cluster, u.moved, u.hello.Client, u.hello.Secret = w.Cluster, true, 0, newSecret()
		return errMoved
	case !u.moved && w.Client.Replica < hr.ID().Replica:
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
