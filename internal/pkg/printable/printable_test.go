package printable

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShorten(t *testing.T) {
	for text, want := range map[string]string{
		"":          "",
		"12345678":  "12345678",
		"123456789": "12345…",
		"éééé":      "éééé",
		"ééééé":     "éé…",
		"1éééé":     "1éé…",
	} {
		require.Equal(t, want, Shorten(text, 8))
	}
}
