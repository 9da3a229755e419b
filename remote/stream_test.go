package remote

import (
	"bytes"
	"encoding/binary"
	"io"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

type bufferConn struct{ *bytes.Buffer }

func (bufferConn) Close() error { return nil }

// Any bytes are read as whole frames that are sent as the same bytes, and then as one error.
func FuzzStream(f *testing.F) {
	const limit = 100 << 10
	frame := func(length uint32, body int) []byte {
		return append(binary.BigEndian.AppendUint32(nil, length), bytes.Repeat([]byte("abc"), body)[:body]...)
	}
	for _, seed := range [][]byte{nil, {0, 0}, frame(0, 0), frame(3, 0), frame(3, 2), append(frame(1, 1), frame(2, 2)...),
		frame(limit, limit), frame(limit, 64<<10), frame(limit+1, limit+1), frame(1<<32-1, 1), []byte("HTTP/1.1 400 Bad Request\r\n")} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		var out bytes.Buffer
		from, to := newStream(bufferConn{bytes.NewBuffer(in)}, limit), newStream(bufferConn{&out}, limit)
		frame, err := from.Receive()
		for ; err == nil; frame, err = from.Receive() {
			require.LessOrEqual(t, len(frame), limit)
			require.NoError(t, to.Send(frame))
		}
		rest, ok := bytes.CutPrefix(in, out.Bytes())
		require.True(t, ok)
		require.Equal(t, len(rest) == 0, err == io.EOF, "only the end between two frames is a clean one")
		if len(rest) >= 4 {
			length := int64(binary.BigEndian.Uint32(rest))
			require.True(t, length > limit || length > int64(len(rest)-4), "a valid frame was refused: %v", err)
		}
	})
}

func TestALengthAloneTakesLittleMemory(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := newStream(bufferConn{bytes.NewBuffer(binary.BigEndian.AppendUint32(nil, maxResponseBytes))}, maxResponseBytes).Receive()
	runtime.ReadMemStats(&after)
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(maxResponseBytes/2))
}
