package client

import (
	"bytes"
	"errors"
	"sync"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// handleFrame handles the frames that both kinds of server send: a replica, and the owner of a slot (a partition of the
// in-memory fast tier).
func (c *Conn) handleFrame(frame []byte) error {
	if len(frame) == 0 {
		return protocol.ErrMalformed
	}
	groups := len(c.manager.Groups())
	switch frame[0] {
	case protocol.FrameSnapshot:
		group, snapshot, err := protocol.SplitGroup(frame, groups)
		if err != nil {
			return err
		}
		// A slot's session manager overrides some methods of the c.manager that it embeds, so they are called through
		// an interface.
		return c.overridable.ApplySnapshot(group, snapshot)
	case protocol.FrameNotices:
		return c.handleNotices(frame)
	case protocol.FrameLeader:
		_, err := c.handleLeader(frame)
		return err
	case protocol.FrameRejection:
		var rejection protocol.RequestRejection
		if err := protocol.ReadJSON(frame, &rejection); err != nil || rejection.Group < 0 || rejection.Group >= groups {
			return errors.Join(err, protocol.ErrMalformed)
		}
		c.manager.ApplyRejection(&rejection)
	case protocol.FrameResponse:
		return c.deliverResponse(frame[1:])
	case protocol.FrameResponses:
		return c.handleChunk(frame)
	}
	return nil // a newer server may send frames that this version does not know
}

// handleChunk delivers the responses that a protocol.ResponseChunk completes.
func (c *Conn) handleChunk(frame []byte) error {
	chunk, err := protocol.ReadResponseChunk(frame)
	if err != nil {
		return err
	}
	if stream := c.Current(); chunk.WantAck && stream != nil {
		c.lastResponseAt.Store(int64(c.manager.Uptime()))
		sendOrClose(stream, protocol.ChunkAck)
	}
	c.mu.Lock()
	var complete []byte
	partial, end := &c.partial[chunk.Queue], bytes.LastIndexByte(chunk.Data, '\n')+1
	if end > 0 {
		complete, *partial = append(*partial, chunk.Data[:end]...), nil
	}
	*partial = append(*partial, chunk.Data[end:]...)
	c.mu.Unlock()
	for response := range bytes.Lines(complete) {
		if err := c.deliverResponse(response); err != nil {
			return err
		}
	}
	return nil
}

// handleLeader records the leader of a group, and whether the server has lost its quorum.
func (c *Conn) handleLeader(frame []byte) (leader protocol.LeaderNotice, err error) {
	m := c.manager
	if err := protocol.ReadJSON(frame, &leader); err != nil || leader.Group < 0 || leader.Group >= len(m.Groups()) {
		return leader, errors.Join(err, protocol.ErrMalformed)
	}
	_ = m.SetOutage(session.NewOutage(leader.Outage)) // a text that names the unreachable replicas; empty while there is a quorum
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.Groups()[leader.Group].SetLeaderLocked(leader.Replica, leader.Term)
	return leader, nil
}

// noticeBuffers pools the buffers for decoding wire.Notices, the effects of applied log entries. The session manager
// does not retain them.
var noticeBuffers = sync.Pool{New: func() any { return new([]wire.Notice) }}

// handleNotices decodes a frame of wire.Notices and passes them to the session manager, one run of consecutive notices
// of the same group at a time.
func (c *Conn) handleNotices(frame []byte) error {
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
		if group >= uint64(len(c.manager.Groups())) {
			return protocol.ErrMalformed
		}
		c.overridable.ApplyNotices(int(group), notices[:n])
		notices = notices[n:]
	}
	return nil
}
