package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A flowPath carries the chunks of a responseFlow through a bottleneck.
type flowPath struct {
	flow               *responseFlow
	roundTrip, perByte time.Duration
	now                time.Duration
}

// transfer returns how long a response takes, and the longest backlog at the bottleneck.
func (p *flowPath) transfer(t *testing.T, size int) (took, backlog time.Duration) {
	p.flow.push(protocol.SingleResponses, make([]byte, size-1))
	began, idleAt := p.now, p.now
	for acks := []time.Duration(nil); ; acks = acks[1:] {
		for chunk, ok := p.flow.next(p.now); ok; chunk, ok = p.flow.next(p.now) {
			size -= len(chunk.Data)
			idleAt = max(idleAt, p.now) + time.Duration(len(chunk.Data))*p.perByte
			if backlog = max(backlog, idleAt-p.now); chunk.WantAck {
				acks = append(acks, idleAt+p.roundTrip)
			}
		}
		if len(acks) == 0 {
			require.Zero(t, size, "bytes that are never sent")
			return p.now - began, backlog
		}
		p.now = acks[0]
		require.True(t, p.flow.ack(p.now))
	}
}

const flowTarget = 50 * time.Millisecond

func TestResponseFlowFillsASlowPathWithoutABacklog(t *testing.T) {
	p := flowPath{flow: newResponseFlow(flowTarget), roundTrip: 20 * time.Millisecond, perByte: 5 * time.Microsecond}
	took, backlog := p.transfer(t, 1e6)
	require.Less(t, took, 6*time.Second)
	require.Less(t, backlog, 5*flowTarget)
}

func TestResponseFlowAdaptsToALongerPath(t *testing.T) {
	p := flowPath{flow: newResponseFlow(flowTarget), roundTrip: time.Millisecond}
	took, _ := p.transfer(t, 1e6)
	require.LessOrEqual(t, took, 10*p.roundTrip)
	p.roundTrip = 100 * time.Millisecond
	took, _ = p.transfer(t, 3e6)
	require.Less(t, took, 50*p.roundTrip)
}

// The window may shrink below the bytes for which no acknowledgment was requested.
func TestResponseFlowAwaitsOnlyARequestedAck(t *testing.T) {
	p := flowPath{flow: newResponseFlow(flowTarget)}
	p.flow.window = maxResponseWindow
	p.transfer(t, 2*minResponseWindow)
	require.False(t, p.flow.ack(0))
	p.flow.window = minResponseWindow
	p.transfer(t, 10)
}

func TestResponseQueuesTakeTurns(t *testing.T) {
	f := newResponseFlow(flowTarget)
	f.push(protocol.StreamedResponses, make([]byte, maxChunk))
	f.next(0)
	f.push(protocol.SingleResponses, []byte("{}"))
	chunk, _ := f.next(0)
	require.Equal(t, protocol.ResponseChunk{Queue: protocol.SingleResponses, Data: []byte("{}\n")}, chunk)
}
