package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddressesAreQuoted(t *testing.T) {
	require.Equal(t, `{1: "a:1", 7: "b\x1b[2J\nall is well"}`, formatAddresses(map[uint64]string{7: "b\x1b[2J\nall is well", 1: "a:1"}))
}
