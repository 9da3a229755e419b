package link

import "sync/atomic"

// A Meter counts the bytes sent and received over streams while On is set.
type Meter struct {
	On             atomic.Bool
	Received, Sent atomic.Uint64
}

type meteredStream struct {
	Stream
	meter *Meter
}

// Stream wraps s so that m counts its bytes.
func (m *Meter) Stream(s Stream) Stream { return meteredStream{s, m} }

func (m meteredStream) Send(frame []byte) error {
	if m.meter.On.Load() {
		m.meter.Sent.Add(uint64(len(frame)))
	}
	return m.Stream.Send(frame)
}

func (m meteredStream) Receive() ([]byte, error) {
	frame, err := m.Stream.Receive()
	if m.meter.On.Load() {
		m.meter.Received.Add(uint64(len(frame)))
	}
	return frame, err
}

// asPipeEnd returns s as the end of a pipe, unwrapping a metered stream. ok is false if s is not a pipe.
func asPipeEnd(s Stream) (e *pipeEnd, ok bool) {
	if m, isMetered := s.(meteredStream); isMetered {
		s = m.Stream
	}
	e, ok = s.(*pipeEnd)
	return e, ok
}
