package peer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
)

// errAsked is why a connection ends over which another asked which start runs here.
var errAsked = errors.New("peer: it asked which start runs here")

// undisturbed refuses a greeting if another start of the same directory runs where that is
// known to be. A former start of the greeter is its original: what comes is a copy that was
// taken meanwhile, and what the original has promised since is not in it. Its list of starts cannot
// show that, as it goes through the start that is on record. Of two starts that both come
// after what is on record, and not one after the other, nobody can tell here which is of the
// copy: that refuses, and isolates nobody.
//
// After a restart nobody is there, or the one that greets. Where not even a kernel answers,
// this takes the connect timeout of ask, and its whole timeout where a process is busy or frozen.
// Versions before this one end the connection, or do not tell their former starts.
func (t *Transport) undisturbed(h *hello) error {
	addr := t.cfg.Book.former(h)
	if addr == "" || t.checkDial(h.Replica) != nil {
		return nil
	}
	self := t.cfg.Self.Replica
	runs, err := t.ask(h.Replica, h.Storage, addr)
	switch {
	case err != nil || runs.start() == h.start():
		return nil
	case h.lineage().from(runs.start()) == descends:
		return &Refusal{Code: CodeWiped, By: self, Text: fmt.Sprintf(
			"replica %d comes with a copy of its storage %s, whose original runs: start %d of it answers at %s, and this is start %d of the copy",
			h.Replica, h.Storage, runs.Epoch, addr, h.Epoch)}
	case len(runs.Lineage.Starts) > 0 && t.cfg.Book.again(self, &hello{Identity: runs}) == nil:
		return &Refusal{Code: CodeUntold, By: self, Text: fmt.Sprintf(
			"two processes run as replica %d, each with a copy of storage %s: one greets at its start %d, and one answers at %s at its start %d. "+
				"Replica %d cannot tell which is the original: stop the copy",
			h.Replica, h.Storage, h.Epoch, addr, runs.Epoch, self)}
	}
	return nil
}

// former returns where a start of the greeter before the present one may run, or "". Those
// that judge refuses need no question.
func (b *Book) former(h *hello) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.records[h.Replica]
	if r.storage != h.Storage || r.start() == h.start() {
		return ""
	}
	lineage, seen := h.lineage(), false
	for _, s := range append(r.told[:], r.start()) {
		seen = seen || s.Epoch != 0 && s != h.start()
		if s.Epoch != 0 && lineage.from(s) != descends {
			return ""
		}
	}
	if !seen {
		return ""
	}
	return r.address
}

// ask returns the starts of the process that runs at addr as replica, with this storage. A dialler is kept waiting
// meanwhile, so the timeouts fit into its shortest one.
func (t *Transport) ask(replica uint64, storage Storage, addr string) (Identity, error) {
	timeout := t.base(3) / 2
	ctx, cancel := context.WithTimeout(t.ctx, timeout+t.allowance())
	defer cancel()
	return race[Identity]{
		connectTimeout: cmp.Or(t.cfg.Self.Election, t.base(1)) * 2 / 5, // two of the longest round trips
		timeout:        timeout,
		handshake: func(ctx context.Context, raw net.Conn) (Identity, error) {
			defer func() { _ = raw.Close() }()
			runs, err := t.askOver(ctx, raw, replica)
			if err == nil && runs.Storage != storage {
				err = fmt.Errorf("peer: storage %s runs there", runs.Storage)
			}
			return runs, err
		},
	}.run(ctx, t, addr)
}

func (t *Transport) askOver(ctx context.Context, raw net.Conn, replica uint64) (runs Identity, err error) {
	conn, err := t.secure(ctx, raw, replica)
	if err != nil {
		return runs, err
	}
	var buf []byte
	if err := writeFrame(conn, kindAsk, t.question(replica), &buf); err != nil {
		return runs, err
	}
	kind, payload, err := readFrame(conn, maxGreeting, &buf)
	if err != nil {
		return runs, err
	}
	r := reader{b: payload}
	runs = Identity{Replica: replica, Storage: Storage(r.bytes(len(Storage{}))), Epoch: r.uint64(), Incarnation: r.uint64()}
	if len(r.b) > 0 {
		runs.Lineage = r.lineage(runs.start())
	}
	if kind != kindRuns || r.bad {
		return runs, errForeign
	}
	return runs, nil
}

// question is what kindAsk holds. What follows in a later version is ignored.
func (t *Transport) question(replica uint64) []byte {
	return binary.BigEndian.AppendUint64(appendString(nil, t.cfg.Self.Cluster), replica)
}

// runs answers a question that came over conn.
func (t *Transport) runs(conn net.Conn, question []byte) error {
	self := t.cfg.Self
	r := reader{b: question}
	if r.string(maxCluster) != self.Cluster || r.uint64() != self.Replica || r.bad {
		return errForeign
	}
	b := binary.BigEndian.AppendUint64(self.Storage[:], self.Epoch)
	b = binary.BigEndian.AppendUint64(b, self.Incarnation)
	if len(self.Lineage.Starts) > 0 {
		b = self.Lineage.append(b)
	}
	if err := writeFrame(conn, kindRuns, b, new([]byte)); err != nil {
		return err
	}
	return errAsked
}
