package discovery

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNormalize(t *testing.T) {
	got, err := normalize(addrs(2, 1, 2))
	require.NoError(t, err)
	require.Equal(t, addrs(1, 2), got)
	_, err = normalize(nil)
	require.ErrorContains(t, err, "empty")
	_, err = normalize([]string{addr(1), "host:port"})
	require.ErrorContains(t, err, "host:port")
}

func TestEmptyEntryOfTheListIsExplained(t *testing.T) {
	_, err := normalize([]string{addr(1), ""})
	require.EqualError(t, err, "an address from Discover is empty: must be host:port")
}
