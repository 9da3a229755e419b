package server

import (
	"cmp"
	"encoding/json"
	"math"
	"unsafe"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// An outboxItem is queued for sending to a client. It is a complete frame, notices (results of applied log entries)
// that are merged with adjacent notices into one frame, or the end of the connection.
type outboxItem struct {
	frame            []byte
	encodedNotices   []byte              // encoded notices, for a client in another process
	count            int                 // the number of notices, encoded or unencoded
	unencodedNotices []wire.Notice       // unencoded notices, for a client in this process
	conflictNotice   *wire.Notice        // a single notice that a request found its lock held by others
	conflictErr      *locktype.HeldError // the lock's holders, encoded into that notice's Detail when it is sent
	closeErr         error               // if not nil, the reason to close the connection
}

const (
	// maxSpareCap is the capacity, in elements, of the largest slice that a connection keeps for reuse.
	maxSpareCap = 1 << 14
	// maxSpareNotices replaces maxSpareCap for a slice of unencoded notices, whose elements are far larger than a byte.
	maxSpareNotices = maxSpareCap / 64
)

// enqueueFrame queues a frame for the client.
func (cc *clientConn) enqueueFrame(frame []byte) {
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	cc.enqueueLocked(outboxItem{frame: frame})
}

// closeAfterOutbox closes the connection once all that is queued has been sent.
func (cc *clientConn) closeAfterOutbox(cause error) {
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	cc.enqueueLocked(outboxItem{closeErr: cause})
}

// enqueueNoticeLocked queues a copy of a notice for the client. The caller must hold srv.Mu.
func (cc *clientConn) enqueueNoticeLocked(notice *wire.Notice) {
	last := len(cc.outbox) - 1
	if last < 0 || cc.outbox[last].count == 0 || cc.ctx.Err() != nil || cc.outboxBytes > maxOutboxBytes {
		o := outboxItem{count: 1}
		if cc.inProcess {
			o.unencodedNotices = append(cc.spareNotices.unencodedNotices[:0], *notice)
		} else {
			o.encodedNotices = wire.AppendNotice(cc.spareNotices.encodedNotices[:0], notice)
		}
		cc.spareNotices = outboxItem{}
		cc.enqueueLocked(o)
		return
	}
	o := &cc.outbox[last]
	if o.count++; cc.inProcess { // an in-process client consumes notices at once, so their size is not counted
		o.unencodedNotices = append(o.unencodedNotices, *notice)
		return
	}
	before := len(o.encodedNotices)
	o.encodedNotices = wire.AppendNotice(o.encodedNotices, notice)
	cc.outboxBytes += len(o.encodedNotices) - before
}

// enqueueLocked adds an item to the outbox, and starts a writer if none is running. The caller must hold srv.Mu.
func (cc *clientConn) enqueueLocked(o outboxItem) {
	if cc.outboxBytes > maxOutboxBytes {
		cc.cancel(errSlowClient)
	}
	if cc.ctx.Err() != nil {
		// Queue nothing more. Closing aborts the permission checks in progress, and their failures would reach the
		// client as denials. Drop the queued items too, so that the client gets all notices of a log entry or none. If
		// it got only some, it would wrongly conclude that the server had rejected the other requests and removed them
		// from the entry.
		cc.outbox = nil
		return
	}
	if len(o.frame) == 0 || o.frame[0] != protocol.FrameSnapshot {
		cc.outboxBytes += int(unsafe.Sizeof(o)) + len(o.frame) + len(o.encodedNotices)
	}
	if o.conflictErr != nil {
		cc.outboxBytes += len(o.conflictErr.Holders) * int(unsafe.Sizeof(locktype.Holder{}))
	}
	if cc.outbox = append(cc.outbox, o); !cc.writing {
		cc.writing = true
		cc.wg.Go(cc.drainOutbox)
	}
}

// drainOutbox sends queued items until the outbox is empty. An idle connection has no writer goroutine.
func (cc *clientConn) drainOutbox() { cc.drainOutboxRounds(math.MaxInt) }

// drainOutboxRounds empties the outbox at most rounds times, and then leaves the rest to a new goroutine.
func (cc *clientConn) drainOutboxRounds(rounds int) {
	var out []outboxItem
	for range rounds {
		cc.srv.Mu.Lock()
		cc.recycleLocked(out)
		out = cc.outbox
		cc.outbox, cc.outboxBytes, cc.writing = cc.spareOutbox[:0], 0, len(out) > 0
		cc.spareOutbox = nil
		cc.outboxTaken.Notify()
		cc.srv.Mu.Unlock()
		if len(out) == 0 {
			return
		}
		if err := cc.sendItems(out); err != nil {
			cc.cancel(err)
			return
		}
	}
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	cc.recycleLocked(out)
	if cc.ctx.Err() == nil {
		cc.wg.Go(cc.drainOutbox)
	}
}

// recycleLocked keeps the buffers of sent items for reuse. The caller must hold srv.Mu.
func (cc *clientConn) recycleLocked(sent []outboxItem) {
	if len(sent) == 1 && cap(sent[0].encodedNotices) <= maxSpareCap && cap(sent[0].unencodedNotices) <= maxSpareNotices { // the common case
		cc.spareNotices = outboxItem{encodedNotices: sent[0].encodedNotices, unencodedNotices: sent[0].unencodedNotices}
		clear(cc.spareNotices.unencodedNotices)
	}
	if clear(sent); cap(sent) <= maxSpareCap {
		cc.spareOutbox = sent
	}
}

// sendItems sends items in order. Adjacent notices share a frame, because a client needs all notices of a log entry at
// once.
func (cc *clientConn) sendItems(out []outboxItem) error {
	var direct protocol.InProcessClient
	if cc.inProcess { // deliver notices by a direct call, unless the connection is still being set up
		direct, _ = link.InProcessPeer(cc.stream).(protocol.InProcessClient)
	}
	body, count, notices := cc.noticeBuf[:0], 0, []wire.Notice(nil)
	defer func() { cc.noticeBuf = body[:0] }()
	flush := func() error {
		if count == 0 {
			return nil
		}
		if direct != nil {
			direct.ApplyNotices(notices)
			count = 0
			return nil
		}
		frame := append(wire.AppendNoticeCount(append(make([]byte, 0, len(body)+8), protocol.FrameNotices), count), body...)
		body, count = body[:0], 0
		return cc.sendFrame(frame)
	}
	for i := range out {
		o := &out[i]
		if o.conflictNotice != nil {
			detail, _ := json.Marshal(o.conflictErr) // marshaling a HeldError cannot fail
			o.conflictNotice.Detail = string(detail)
			o.unencodedNotices, o.count = []wire.Notice{*o.conflictNotice}, 1
		}
		switch {
		case o.closeErr != nil:
			return cmp.Or(flush(), o.closeErr)
		case o.count == 0:
			if err := flush(); err != nil {
				return err
			}
			if err := cc.sendFrame(o.frame); err != nil {
				return err
			}
		case direct != nil && count == 0:
			notices, count = o.unencodedNotices, o.count
		case direct != nil:
			notices, count = append(notices, o.unencodedNotices...), count+o.count
		default:
			for i := range o.unencodedNotices {
				body = wire.AppendNotice(body, &o.unencodedNotices[i])
			}
			body, count = append(body, o.encodedNotices...), count+o.count
		}
	}
	return flush()
}
