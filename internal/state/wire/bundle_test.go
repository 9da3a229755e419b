package wire

import (
	"bytes"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// bundled are entries as clients send them.
func bundled() (list [][]byte) {
	for _, e := range entries() {
		list = append(list, AppendEntry(nil, e))
	}
	return append(list, AppendEntry(nil, aBatch(1000))) // its length takes more bytes
}

func TestBundleGolden(t *testing.T) {
	b := golden(t, "bundle.v8.hex", AppendBundle(nil, bundled()[:7]))
	require.EqualValues(t, 8, b[0])
	require.Equal(t, bundled()[:7], Unbundle(nil, b))
}

func TestBundle(t *testing.T) {
	whole := AppendBundle(nil, bundled())
	before := [][]byte{{1}}
	require.Equal(t, append(slices.Clip(before), bundled()...), Unbundle(before, whole))
	for _, e := range bundled() {
		require.Equal(t, [][]byte{e}, Unbundle(nil, e), "an entry alone")
	}
	require.ErrorIs(t, DecodeEntry(whole, new(Entry)), ErrMalformed, "no bundle stands in another one")
	for n := 2; n < len(whole); n += testenv.Sized(t, 1, 7) {
		require.Empty(t, Unbundle(nil, whole[:n:n]), "first %d bytes", n)
	}
	require.Empty(t, Unbundle(nil, append(bytes.Clone(whole), 0x90)), "something else follows")
	require.Empty(t, Unbundle(nil, AppendBundle(nil, make([][]byte, MaxBundle+1))))
	require.Len(t, Unbundle(nil, AppendBundle(nil, make([][]byte, MaxBundle))), MaxBundle)
	require.Empty(t, Unbundle(nil, []byte{BundleVersion, 0x91, 0x91, codeBin32, math.MaxUint8, math.MaxUint8, math.MaxUint8, math.MaxUint8}))
	whole[0]--
	require.Equal(t, [][]byte{whole}, Unbundle(nil, whole), "version 7 has no bundles")
}

func FuzzUnbundle(f *testing.F) {
	f.Add([]byte{})
	f.Add(AppendBundle(nil, bundled()[:3]))
	f.Add(AppendBundle(nil, [][]byte{AppendBundle(nil, bundled()[:2])}))
	f.Fuzz(func(t *testing.T, b []byte) {
		several := Unbundle(nil, b)
		if len(several) == 1 && bytes.Equal(several[0], b) {
			return
		}
		require.LessOrEqual(t, len(several), MaxBundle)
		if len(several) > 0 {
			require.Equal(t, several, Unbundle(nil, AppendBundle(nil, several)))
		}
	})
}
