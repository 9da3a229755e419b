package protocol

import (
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktype"
)

func packedBody(t testing.TB, locks ...locktype.LockInfo) []byte {
	body, err := MarshalBody(PackedLocks(locks))
	require.NoError(t, err)
	return body
}

func fullLock() (l locktype.LockInfo) {
	fill(reflect.ValueOf(&l).Elem())
	l.Holders[0].AcquiredAt = time.Unix(1_800_000_000, 5)
	return l
}

// A new field of a lock fails here until it is packed.
func TestEveryFieldOfALockIsPacked(t *testing.T) {
	var l locktype.LockInfo
	vary(reflect.ValueOf(&l).Elem(), func() {
		var got PackedLocks
		require.NoError(t, UnmarshalResponse(packedBody(t, l, fullLock()), &got))
		want, err := json.Marshal([]locktype.LockInfo{l, fullLock()})
		require.NoError(t, err)
		text, err := json.Marshal([]locktype.LockInfo(got))
		require.NoError(t, err)
		require.Equal(t, strings.ReplaceAll(string(want), "[]", "null"), string(text), "a replica describes an empty list as nil too")
	})
}

func TestPackingKeepsItsFormat(t *testing.T) {
	versions := map[int]string{1: `"AQFhAQEBAQEBAWEBAQEBYQEBAQFhAYCkp9oGBQABAAEBAAEBAQEBAQEBYQEBAQFhAQFhAAEBAA=="`}
	require.Equal(t, versions[Packing], string(packedBody(t, fullLock())), "a change needs a new version")
}

func TestLocksOfAServerThatDoesNotPackAreRead(t *testing.T) {
	var got PackedLocks
	require.NoError(t, UnmarshalResponse([]byte(`[{"Name":"a","Holders":null}]`), &got))
	require.Equal(t, PackedLocks{{Name: "a"}}, got)
}

func TestPackedLocksOfTheWrongLengthAreMalformed(t *testing.T) {
	var packed []byte
	require.NoError(t, json.Unmarshal(packedBody(t, fullLock()), &packed))
	inputs := [][]byte{append(packed, 0), {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1}}
	for length := range packed {
		inputs = append(inputs, packed[:length])
	}
	for _, input := range inputs {
		body := `"` + base64.StdEncoding.EncodeToString(input) + `"`
		require.ErrorIs(t, UnmarshalResponse([]byte(body), new(PackedLocks)), ErrMalformed, "%x", input)
	}
	require.ErrorIs(t, UnmarshalResponse([]byte(`"no base64"`), new(PackedLocks)), ErrMalformed)
}
