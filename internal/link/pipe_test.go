package link

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A client may send any amount to a server that reads it, and only maxUnread to one that does not.
func TestPipeIsBounded(t *testing.T) {
	client, server := Pipe()
	frame := make([]byte, maxUnread/8)
	for range 16 {
		require.NoError(t, client.Send(frame))
		_, err := server.Receive()
		require.NoError(t, err)
	}
	for range 8 {
		require.NoError(t, client.Send(frame))
	}
	require.ErrorIs(t, client.Send(frame), errBufferFull)
	for range 9 {
		require.NoError(t, server.Send(frame))
	}
}

func TestPipeDeliversWhatPrecedesItsClose(t *testing.T) {
	client, server := Pipe()
	require.NoError(t, client.Send([]byte("hello")))
	require.NoError(t, server.Send([]byte("rejected")))
	server.Close()

	frame, err := client.Receive()
	require.NoError(t, err)
	require.Equal(t, "rejected", string(frame))
	_, err = client.Receive()
	require.ErrorIs(t, err, errClosed)
	_, err = server.Receive()
	require.ErrorIs(t, err, errClosed)
}
