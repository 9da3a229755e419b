package peer

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A record of peers is refused with ErrStoreDamaged, or it is read the same after it was written again.
func FuzzOpenBook(f *testing.F) {
	for _, digits := range [][2]int{{32, 32}, {31, 32}, {32, 31}, {34, 32}, {32, 34}} {
		f.Add(fmt.Appendf(nil, `{"format":1,"removed":[3],"peers":[{"replica":2,"storage":%q,"epoch":1,"life":5,"address":"a:1","told":[{}]}],`+
			`"pairs":[{"replica":2,"storage":%q}]}`, strings.Repeat("a", digits[0]), strings.Repeat("a", digits[1])))
	}
	path := filepath.Join(f.TempDir(), "peers.json")
	f.Fuzz(func(t *testing.T, raw []byte) {
		require.NoError(t, os.WriteFile(path, raw, 0o600))
		b, err := OpenStore(path)
		if err != nil {
			require.ErrorIs(t, err, ErrStoreDamaged)
			return
		}
		require.NoError(t, b.save(b.records, b.removed, b.Bindings()))
		again, err := OpenStore(path)
		require.NoError(t, err)
		require.Equal(t, b.records, again.records)
		require.Equal(t, b.removed, again.removed)
	})
}
