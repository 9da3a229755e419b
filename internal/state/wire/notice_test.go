package wire

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/sessions"
)

func someNotices() []Notice {
	return []Notice{
		{Group: 3, Kind: 6, Cause: 2, Session: sessions.ID{Replica: sessions.FirstClient + 4, Epoch: 1, Seq: 5}, RequestSeq: 70_000, N: 7, Token: 1 << 60,
			Name: "Größe/€", Note: "anna\x00urgent", PermitIndexes: []uint32{0, 8, 70}, Detail: `{"Name":"x"}`},
		{},
	}
}

func TestNoticesComeBack(t *testing.T) {
	for n := range 3 {
		want := someNotices()[:n]
		got, err := DecodeNotices(AppendNotices(nil, want))
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

// A replica is trusted, and a link that is cut may still end within a frame.
func TestBrokenNotices(t *testing.T) {
	b := AppendNotices(nil, someNotices())
	for i := range b {
		_, err := DecodeNotices(b[:i])
		require.ErrorIs(t, err, ErrMalformed)
		broken := append([]byte{}, b...)
		broken[i] ^= 0xff
		_, _ = DecodeNotices(broken) // it does not panic
	}
	_, err := DecodeNotices(append(b, 0))
	require.ErrorIs(t, err, ErrMalformed)
}
