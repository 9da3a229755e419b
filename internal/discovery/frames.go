package discovery

import (
	"encoding/json"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

const (
	// maxMessageBytes bounds a message without a carryover, and each frame of a forwarded call. The largest is the report
	// of a leader, which has a few hundred bytes for each Raft group and replica.
	maxMessageBytes = 1 << 20
	// maxClientFrameBytes bounds what a client sends over its link, as package remote does. The largest frame is an entry
	// of limits.MaxClientEntry.
	maxClientFrameBytes = 4 << 20
)

func send(s *peer.Stream, v any) error {
	frame, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return s.Send(frame)
}

// receive reads a request, and limits the frames that follow it.
func receive(s *peer.Stream) (message, error) {
	request, err := receiveJSON[message](s, maxMessageBytes)
	if request.Link != nil {
		s.SetReceiveLimit(maxClientFrameBytes)
	}
	return request, err
}

// receiveResponse reads the response to request.
func receiveResponse(s *peer.Stream, request message) (message, error) {
	if request.Proposal != nil { // a carryover grows with the number of locks and jobs
		return receiveJSON[message](s, peer.MaxPayload)
	}
	return receiveJSON[message](s, maxMessageBytes)
}

func receiveJSON[T any](s *peer.Stream, limit int) (m T, err error) {
	s.SetReceiveLimit(limit)
	frame, err := s.Receive()
	if err == nil {
		err = json.Unmarshal(frame, &m)
	}
	return m, err
}
