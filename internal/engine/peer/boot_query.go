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

// checkNoDuplicateProcess detects two processes that run on copies of one data directory. A boot is one process start,
// identified by a counter (Epoch) and a random ID (Incarnation). A boot history lists the boots of a directory. When a
// hello (handshake message) shows a boot other than the last one recorded for its sender, this replica queries the
// sender's recorded address. It rejects the hello in two cases in which a process with a different boot responds:
//
//   - The sender's history includes the responder's boot. The sender is then a copy that was taken while the original
//     was running, and lacks whatever the original has acknowledged since. Without the query, this would look like a
//     normal restart. The rejection has CodeWrongOrStaleDisk, which is fatal: it shuts the sender's replica down.
//   - The sender's history does not include the responder's boot, but both processes continue from the recorded boot.
//     There is no way to tell which is the copy, so the rejection has CodeUnverifiableDisk, which is not fatal.
//     Both processes keep running.
//
// After a normal restart, the address is either unused or served by the sender. The check costs queryBoot's connect
// timeout if the host is down, and its full timeout if the process is busy or frozen.
func (t *Transport) checkNoDuplicateProcess(h *hello) error {
	addr := t.cfg.Store.previousBootAddress(h)
	h.queriedAddress = &addr
	if addr == "" || t.injectedDialError(h.Replica) != nil {
		return nil
	}
	self := t.cfg.Self.Replica
	responder, err := t.queryBoot(h.Replica, h.DiskID, addr)
	switch {
	case err != nil || responder.boot() == h.boot():
		return nil
	case h.bootHistory().search(responder.boot()) == includesBoot:
		return &Rejection{Code: CodeWrongOrStaleDisk, By: self, Text: fmt.Sprintf(
			"replica %d runs on a copy of a data directory (disk ID %s) whose original runs too: the original responds as boot %d at %s, and the copy is at boot %d",
			h.Replica, h.DiskID, responder.Epoch, addr, h.Epoch)}
	// The Store would also accept a hello from the responder, so the responder continues from the recorded boot too.
	case len(responder.History.Boots) > 0 && t.cfg.Store.checkSender(self, &hello{Identity: responder}) == nil:
		return &Rejection{Code: CodeUnverifiableDisk, By: self, Text: fmt.Sprintf(
			"two processes run as replica %d, on copies of one data directory (disk ID %s): one sent a handshake as boot %d, and the other responds at %s as boot %d. "+
				"Replica %d cannot tell which is the original: stop the copy",
			h.Replica, h.DiskID, h.Epoch, addr, responder.Epoch, self)}
	}
	return nil
}

// previousBootAddress returns the address at which an earlier boot of the sender may still be running, or "". It
// considers the boot that this replica has recorded and those that other replicas have gossiped; epoch 0 means none. It
// also returns "" if checkLocked will reject the hello anyway.
func (s *Store) previousBootAddress(h *hello) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.previousBootAddressLocked(h)
}

// errQueryAgain means that another boot of the sender was recorded after checkNoDuplicateProcess, which must be repeated.
var errQueryAgain = errors.New("peer: another boot of the replica was recorded during its handshake")

// isQueryOutdatedLocked reports whether an earlier boot may run at an address that checkNoDuplicateProcess did not know.
func (s *Store) isQueryOutdatedLocked(h *hello) bool {
	addr := s.previousBootAddressLocked(h)
	return h.queriedAddress != nil && addr != "" && addr != *h.queriedAddress
}

func (s *Store) previousBootAddressLocked(h *hello) string {
	r := s.records[h.Replica]
	if r.diskID != h.DiskID || r.boot() == h.boot() {
		return ""
	}
	history, knowsOtherBoot := h.bootHistory(), false
	for _, boot := range append(r.gossipedBoots[:], r.boot()) {
		knowsOtherBoot = knowsOtherBoot || boot.Epoch != 0 && boot != h.boot()
		if boot.Epoch != 0 && history.search(boot) != includesBoot {
			return ""
		}
	}
	if !knowsOtherBoot {
		return ""
	}
	return r.address
}

// queryBoot returns the boot and boot history of the process at addr, which must have the given replica ID and disk ID
// (the ID of its data directory). The peer that caused the query is waiting for its handshake to finish, so the
// timeouts here fit within the shortest handshake timeout.
func (t *Transport) queryBoot(replica uint64, diskID DiskID, addr string) (Identity, error) {
	timeout := t.baseTimeoutTimes(3) / 2
	ctx, cancel := context.WithTimeout(t.ctx, timeout+t.cpuStarvationSlack())
	defer cancel()
	return dialRace[Identity]{ // tries the DNS records of addr in parallel
		// The longest supported round trip is a fifth of the election timeout. Allow twice that.
		connectTimeout: cmp.Or(t.cfg.Self.ElectionTimeout, t.baseTimeoutTimes(1)) * 2 / 5,
		timeout:        timeout,
		verifyLeaf:     t.verifierFor(replica),
		handshake: func(_ context.Context, raw, conn net.Conn) (Identity, error) {
			defer func() { _ = raw.Close() }()
			responder, err := t.queryBootOn(conn, replica)
			if err == nil && responder.DiskID != diskID {
				err = fmt.Errorf("peer: the process at that address has disk ID %s", responder.DiskID)
			}
			return responder, err
		},
	}.run(ctx, t, addr)
}

func (t *Transport) queryBootOn(conn net.Conn, replica uint64) (responder Identity, err error) {
	kind, payload, err := exchangeFrames(conn, kindBootQuery, t.encodeBootQuery(replica))
	if err != nil {
		return responder, err
	}
	r := reader{b: payload}
	responder = Identity{Replica: replica, DiskID: r.diskID(), Epoch: r.uint64(), Incarnation: r.uint64()}
	if len(r.b) > 0 {
		responder.History = r.bootHistoryEndingWith(responder.boot())
	}
	if kind != kindBootResponse || r.failed {
		return responder, errBadProtocol
	}
	return responder, nil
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
	if r.string(maxClusterNameLen) != self.Cluster || r.uint64() != self.Replica || r.failed {
		return errBadProtocol
	}
	b := binary.BigEndian.AppendUint64(self.DiskID[:], self.Epoch)
	b = binary.BigEndian.AppendUint64(b, self.Incarnation)
	if len(self.History.Boots) > 0 {
		b = self.History.append(b)
	}
	return cmp.Or(writeFrame(conn, kindBootResponse, b, new([]byte)), errBootQueryAnswered)
}
