package wire

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyAcquires(t *testing.T) {
	entryOf := func(commands ...Command) []byte {
		return AppendEntry(nil, &Entry{Replica: 1, Epoch: 1, Renewal: 300, Batch: 1 << 40, At: -1, Commands: commands})
	}
	acquire := Command{Op: Acquire, Name: "a"}
	withOptions := Command{Op: AcquireWithOptions, Extras: &Extras{Names: []string{"a"}}}
	release := Command{Op: Release}
	for name, c := range map[string]struct {
		entry []byte
		want  bool
	}{
		"acquires":                 {entryOf(acquire, acquire), true},
		"an acquire with options":  {entryOf(withOptions), true},
		"a release and an acquire": {entryOf(release, acquire), false},
		"a renewal":                {entryOf(), false},
		"a bundle of acquires":     {AppendBundle(nil, [][]byte{entryOf(acquire), entryOf(withOptions)}), true},
		"a bundle with a release":  {AppendBundle(nil, [][]byte{entryOf(acquire), entryOf(release)}), false},
	} {
		require.Equal(t, c.want, OnlyAcquires(c.entry), name)
		for length := range c.entry {
			require.NotPanics(t, func() { OnlyAcquires(c.entry[:length]) }, "%s, cut to %d bytes", name, length)
		}
	}
}
