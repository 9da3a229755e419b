package peer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
)

// errBootQueryAnswered is the reason for closing a connection after its boot query was answered.
var errBootQueryAnswered = errors.New("peer: boot query answered")

// checkNoDuplicate detects two processes that run on copies of one data directory. When a hello (handshake message)
// shows a new boot (process start) of a peer, checkNoDuplicate queries the peer's recorded address, and rejects the
// hello if a different boot responds there.
//
// If the running boot is in the sender's boot history (the list of its directory's boots), the sender is a copy that
// was taken while the original was running, and it lacks whatever the original has acknowledged since. The history
// alone cannot show this, because it includes the recorded boot. If both histories include the recorded boot, but the
// sender's lacks the running one, there is no way to tell which is the copy. The hello is then rejected with
// CodeUnverifiable, which stops neither process.
//
// After a normal restart, the address is either unused or served by the sender. The check costs queryBoot's connect
// timeout if the host is down, and its full timeout if the process is busy or frozen. Older releases close the
// connection, or respond without a boot history.
func (t *Transport) checkNoDuplicate(h *hello) error {
	addr := t.cfg.Store.previousBootAddress(h)
	if addr == "" || t.checkDial(h.Replica) != nil {
		return nil
	}
	self := t.cfg.Self.Replica
	running, err := t.queryBoot(h.Replica, h.DiskID, addr)
	switch {
	case err != nil || running.boot() == h.boot():
		return nil
	case h.bootHistory().ancestryOf(running.boot()) == descended:
		return &Rejection{Code: CodeWiped, By: self, Text: fmt.Sprintf(
			"replica %d comes with a copy of its storage %s, whose original runs: start %d of it answers at %s, and this is start %d of the copy",
			h.Replica, h.DiskID, running.Epoch, addr, h.Epoch)}
	case len(running.History.Boots) > 0 && t.cfg.Store.recheck(self, &hello{Identity: running}) == nil:
		return &Rejection{Code: CodeUnverifiable, By: self, Text: fmt.Sprintf(
			"two processes run as replica %d, each with a copy of storage %s: one greets at its start %d, and one answers at %s at its start %d. "+
				"Replica %d cannot tell which is the original: stop the copy",
			h.Replica, h.DiskID, h.Epoch, addr, running.Epoch, self)}
	}
	return nil
}

// previousBootAddress returns the address at which an earlier boot of the sender may still be running, or "". It also
// returns "" if checkLocked will reject the hello anyway.
func (s *Store) previousBootAddress(h *hello) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[h.Replica]
	if r.diskID != h.DiskID || r.boot() == h.boot() {
		return ""
	}
	history, seen := h.bootHistory(), false
	for _, boot := range append(r.gossiped[:], r.boot()) {
		seen = seen || boot.Epoch != 0 && boot != h.boot()
		if boot.Epoch != 0 && history.ancestryOf(boot) != descended {
			return ""
		}
	}
	if !seen {
		return ""
	}
	return r.address
}

// queryBoot returns the boot and boot history of the process at addr, which must have the given replica ID and disk ID
// (the ID of its data directory). The peer that caused the query is waiting for its handshake to finish, so the
// timeouts here fit within the shortest handshake timeout.
func (t *Transport) queryBoot(replica uint64, diskID DiskID, addr string) (Identity, error) {
	timeout := t.baseTimeouts(3) / 2
	ctx, cancel := context.WithTimeout(t.ctx, timeout+t.slack())
	defer cancel()
	return dialRace[Identity]{
		// The longest supported round trip is a fifth of the election timeout. Allow twice that.
		connectTimeout: cmp.Or(t.cfg.Self.ElectionTimeout, t.baseTimeouts(1)) * 2 / 5,
		timeout:        timeout,
		handshake: func(ctx context.Context, raw net.Conn) (Identity, error) {
			defer func() { _ = raw.Close() }()
			running, err := t.queryBootOn(ctx, raw, replica)
			if err == nil && running.DiskID != diskID {
				err = fmt.Errorf("peer: the process at that address has disk ID %s", running.DiskID)
			}
			return running, err
		},
	}.run(ctx, t, addr)
}

func (t *Transport) queryBootOn(ctx context.Context, raw net.Conn, replica uint64) (running Identity, err error) {
	conn, err := t.maybeTLS(ctx, raw, replica)
	if err != nil {
		return running, err
	}
	var buf []byte
	if err := writeFrame(conn, kindBootQuery, t.encodeBootQuery(replica), &buf); err != nil {
		return running, err
	}
	kind, payload, err := readFrame(conn, maxHandshakeFrame, &buf)
	if err != nil {
		return running, err
	}
	r := reader{b: payload}
	running = Identity{Replica: replica, DiskID: DiskID(r.bytes(len(DiskID{}))), Epoch: r.uint64(), Incarnation: r.uint64()}
	if len(r.b) > 0 {
		running.History = r.bootHistory(running.boot())
	}
	if kind != kindBootResponse || r.failed {
		return running, errBadProtocol
	}
	return running, nil
}

// encodeBootQuery returns the payload of a kindBootQuery frame. Receivers ignore trailing bytes, which later releases
// may add.
func (t *Transport) encodeBootQuery(replica uint64) []byte {
	return binary.BigEndian.AppendUint64(appendString(nil, t.cfg.Self.Cluster), replica)
}

// handleBootQuery responds to a boot query with this replica's disk ID, current boot and boot history.
func (t *Transport) handleBootQuery(conn net.Conn, request []byte) error {
	self := t.cfg.Self
	r := reader{b: request}
	if r.string(maxCluster) != self.Cluster || r.uint64() != self.Replica || r.failed {
		return errBadProtocol
	}
	b := binary.BigEndian.AppendUint64(self.DiskID[:], self.Epoch)
	b = binary.BigEndian.AppendUint64(b, self.Incarnation)
	if len(self.History.Boots) > 0 {
		b = self.History.append(b)
	}
	if err := writeFrame(conn, kindBootResponse, b, new([]byte)); err != nil {
		return err
	}
	return errBootQueryAnswered
}
