package client

import (
	"errors"
	"sync"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// receiveLoop passes each frame of a link to handle, until either fails.
func receiveLoop(stream link.Stream, handle func(frame []byte) error) error {
	for {
		frame, err := stream.Receive()
		if err != nil {
			return err
		}
		if err := handle(frame); err != nil {
			return err
		}
	}
}

// handleFrame handles the frames that every server may send.
func (u *Conn) handleFrame(frame []byte) error {
	if len(frame) == 0 {
		return protocol.ErrMalformed
	}
	groups := len(u.manager.Groups())
	switch frame[0] {
	case protocol.FrameSnapshot:
		group, excerpt, err := protocol.SplitGroup(frame, groups)
		if err != nil {
			return err
		}
		return u.inbox.Adopt(group, excerpt)
	case protocol.FrameNotices:
		return u.handleNotices(frame)
	case protocol.FrameLeader:
		_, err := u.handleLeader(frame)
		return err
	case protocol.FrameRejection:
		var v protocol.RequestRejection
		if err := protocol.ReadJSON(frame, &v); err != nil || v.Group < 0 || v.Group >= groups {
			return errors.Join(err, protocol.ErrMalformed)
		}
		u.manager.ApplyVerdict(&v)
	case protocol.FrameResponse:
		var a protocol.Response
		if err := protocol.ReadJSON(frame, &a); err != nil {
			return err
		}
		return u.answered(a)
	}
	return nil // a newer server may send frames that this version does not know
}

// handleLeader records the leader of a group, and which replicas the server misses.
func (u *Conn) handleLeader(frame []byte) (l protocol.LeaderNotice, err error) {
	m := u.manager
	if err := protocol.ReadJSON(frame, &l); err != nil || l.Group < 0 || l.Group >= len(m.Groups()) {
		return l, errors.Join(err, protocol.ErrMalformed)
	}
	u.setOutage(l.Missing)
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.Groups()[l.Group].SetLeaderLocked(l.Replica, l.Term)
	return l, nil
}

// setOutage records why the cluster cannot grant locks, or "" if it can.
func (u *Conn) setOutage(summary string) {
	var outage *locktype.NoQuorumError
	if summary != "" {
		outage = &locktype.NoQuorumError{Health: locktype.Health{Level: locktype.HealthNoMajority, Summary: summary}}
	}
	u.manager.SetOutage(outage)
}

// noticeBuffers has the buffers into which notices are decoded. The session manager keeps no notice.
var noticeBuffers = sync.Pool{New: func() any { return new([]wire.Notice) }}

// handleNotices passes the effects in a frame to the session manager, a run of the same group at a time.
func (u *Conn) handleNotices(frame []byte) error {
	buf := noticeBuffers.Get().(*[]wire.Notice)
	defer noticeBuffers.Put(buf)
	notices, err := wire.DecodeNoticesInto(*buf, frame[1:])
	*buf = notices
	if err != nil {
		return err
	}
	for len(notices) > 0 {
		group, n := notices[0].Group, 1
		for n < len(notices) && notices[n].Group == group {
			n++
		}
		if group >= uint64(len(u.manager.Groups())) {
			return protocol.ErrMalformed
		}
		u.inbox.ApplyNotices(int(group), notices[:n])
		notices = notices[n:]
	}
	return nil
}
