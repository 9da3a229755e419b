package server

import (
	"context"
	"errors"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// resume starts a new incarnation of a resumable client in each group, unless it has already started. An incarnation is
// one process's use of the client's identity, and takes over the sessions of the previous one. The first group chooses
// the incarnation and sets cc.firstBatch. The other groups only follow that choice, so they run in parallel.
//
// Incarnation n numbers its command batches and renewals from n*sessions.Numbers. Its first batch number is offset
// by the hello's nonce, which shows which process started it.
func (cc *clientConn) resume(w *protocol.Welcome) error {
	groups := cc.srv.groups
	clientNumber := cc.id.Replica        // clients and replicas share one ID space
	if cc.hello.Client == clientNumber { // the client has not been registered anew since its previous connection
		cc.firstBatch = cc.hello.FirstBatch
	}
	// Each group keeps one record of the client. Despite its type's name, the record spans all incarnations.
	records := make([]sessions.Process, len(groups))
	resumeIn := func(g *serverGroup) (err error) {
		records[g.Index], err = cc.resumeInGroup(g)
		return err
	}
	if err := resumeIn(groups[0]); err != nil {
		return err
	}
	if err := proc.Parallel(groups[1:], resumeIn); err != nil {
		return err
	}
	for _, p := range records {
		// The renewal counter doubles as a flag. On a resume, the state machine sets it to one past the start of its
		// range if an earlier process may still be using the locks. Otherwise, as after a detach, it sets it to the
		// start.
		w.PreviousActive = w.PreviousActive || p.Renewal%sessions.Numbers != 0
		if w.TTL == 0 || p.TTL < w.TTL {
			w.TTL = p.TTL
		}
	}
	w.FirstBatch = cc.firstBatch
	return nil
}

// resumeInGroup starts the incarnation in one group if necessary, and returns the group's record of the client.
func (cc *clientConn) resumeInGroup(g *serverGroup) (sessions.Process, error) {
	srv, h := cc.srv, &cc.hello
	for start, targetFirstBatch, confirmed := srv.Uptime(), uint64(0), false; ; {
		p, err := g.clientRecord(cc.id)
		incarnation := p.Batch / sessions.Numbers
		if cc.firstBatch == 0 && incarnation > 0 && p.Batch%sessions.Numbers == h.ResumeNonce { // started by this attempt, or by one whose welcome was lost
			cc.firstBatch = p.Batch
		}
		if cc.firstBatch != 0 {
			targetFirstBatch = cc.firstBatch
		} else if targetFirstBatch == 0 {
			targetFirstBatch = (incarnation+1)*sessions.Numbers + h.ResumeNonce
		}
		switch {
		case err != nil:
			return p, err
		case cc.firstBatch == 0 && h.Client > cc.id.Replica && incarnation > 0:
			// The hello has a higher client number than this replica has on record (in cc.id.Replica), and each
			// registration assigns a higher one. So the client has expired and registered again, and this replica has
			// not applied that yet.
			return p, errClientExpired
		case cc.firstBatch != 0 && incarnation > targetFirstBatch/sessions.Numbers, cc.firstBatch == 0 && h.FirstBatch != 0 && incarnation > 0:
			return p, errs.ErrTakenOver
		case cc.firstBatch == 0 && p.Batch > targetFirstBatch-h.ResumeNonce:
			return p, errConcurrentResume
		case incarnation == targetFirstBatch/sessions.Numbers && p.Batch >= targetFirstBatch:
			return p, nil
		case cc.ctx.Err() != nil:
			return p, cc.ctx.Err()
		case srv.Uptime()-start > srv.ElectionTimeout:
			return p, srv.local.NoQuorum()
		case cc.firstBatch == 0 && !confirmed:
			// The hello may be stale, so check that the client is still waiting before taking over its sessions.
			if err := cc.confirmHello(); err != nil {
				return p, err
			}
			start, confirmed = srv.Uptime(), true
		default:
			g.proposeResume(cc, targetFirstBatch)
		}
	}
}

// errConcurrentResume makes the client retry, so that its incarnation starts after the competing one. The replica must
// not retry on the client's behalf: the process may be dead, and the competitor may be its successor.
var errConcurrentResume = errors.New("quorumlock: another process has resumed this client at the same time")

// detach records in the log that the client no longer depends on any lock, by starting an incarnation that no process
// uses. The next process then need not wait for this one's lease.
func (cc *clientConn) detach(ctx context.Context) error {
	if cc.firstBatch == 0 {
		return protocol.ErrMalformed
	}
	detachIn := func(g *serverGroup) error {
		for incarnation := cc.firstBatch / sessions.Numbers; ; g.proposeResume(cc, (incarnation+1)*sessions.Numbers) {
			if p, err := g.clientRecord(cc.id); err != nil || ctx.Err() != nil || p.Batch/sessions.Numbers > incarnation {
				return errors.Join(err, ctx.Err())
			}
		}
	}
	if err := detachIn(cc.srv.groups[0]); err != nil { // no group may be ahead of the first, which numbers the incarnations
		return err
	}
	return proc.Parallel(cc.srv.groups[1:], detachIn)
}

// proposeResume makes one attempt to start the client's incarnation whose batches are numbered from firstBatch. A
// Resume command carries that number in its Renewal field.
func (g *serverGroup) proposeResume(cc *clientConn, firstBatch uint64) {
	g.ProposeCommands(wire.Command{
		Op: wire.Resume, Replica: cc.id.Replica, Epoch: cc.id.Epoch, Renewal: firstBatch, Extras: new(wire.Extras)})
	if p, err := g.clientRecord(cc.id); err == nil && p.Batch < firstBatch { // the proposal was dropped
		g.srv.Sleep(backoff.DefaultMin, cc.ctx.Done())
	}
}

// clientRecord returns a copy of the state machine's record of a client.
func (g *serverGroup) clientRecord(id sessions.ID) (p sessions.Process, err error) {
	g.Machine.View(func(state lockfsm.View) {
		if record := state.Registry().Process(id.Replica, id.Epoch); record != nil {
			p = *record
		} else {
			err = errClientExpired
		}
	})
	return p, err
}
