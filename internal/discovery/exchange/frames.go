package exchange

import (
	"encoding/json"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

const (
	// MaxMessageBytes bounds a message without a carryover, and each frame of a forwarded call. The largest is the report
	// of a leader, which has a few hundred bytes for each Raft group and replica.
	MaxMessageBytes = 1 << 20
	// MaxClientFrameBytes bounds what a client sends over its link, as package remote does. The largest frame is an entry
	// of limits.MaxClientEntry.
	MaxClientFrameBytes = 4 << 20
)

// Send writes v as one frame of JSON.
func Send(s *peer.Stream, v any) error {
	frame, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return s.Send(frame)
}

// ReceiveRequest reads a request, and limits the frames that follow it.
func ReceiveRequest(s *peer.Stream) (Message, error) {
	request, err := Receive[Message](s, MaxMessageBytes)
	if request.Link != nil {
		s.SetReceiveLimit(MaxClientFrameBytes)
	}
	return request, err
}

// RoundTrip sends a request, and reads its response.
func RoundTrip(s *peer.Stream, request Message) (Message, error) {
	if err := Send(s, request); err != nil {
		return Message{}, err
	}
	return ReceiveResponse(s, request)
}

// ReceiveResponse reads the response to request.
func ReceiveResponse(s *peer.Stream, request Message) (Message, error) {
	if request.Proposal != nil { // a carryover grows with the number of locks and jobs
		return Receive[Message](s, peer.MaxPayload)
	}
	return Receive[Message](s, MaxMessageBytes)
}

// Receive reads one frame of JSON, of at most limit bytes.
func Receive[T any](s *peer.Stream, limit int) (m T, err error) {
	s.SetReceiveLimit(limit)
	frame, err := s.Receive()
	if err == nil {
		err = json.Unmarshal(frame, &m)
	}
	return m, err
}

// A WrongResponse is the failure of an exchange with a process that does respond.
type WrongResponse string

func (e WrongResponse) Error() string { return string(e) }

// ErrOlderRelease is the failure of an exchange with an instance of a release before d59d7776.
const ErrOlderRelease = WrongResponse("the instance there " + errs.OlderRelease)
