package api

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrintableKeepsOrdinaryText(t *testing.T) {
	for _, name := range []string{
		"می\u200cخواهم", "API\u200cها", "👩\u200d💻", "❤\ufe0f\u200d🔥", "山田\u3000太郎", "🏴\u200d☠\ufe0f",
		"🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f",
	} {
		require.Equal(t, name, Printable(name))
	}
}

func TestPrintableEscapesWhatHides(t *testing.T) {
	for name, want := range map[string]string{
		"ad\u200dmin": `ad\u200dmin`, "\u200cی": `\u200cی`, "ی\u200c": `ی\u200c`, "ی\u200c\u200cی": `ی\u200c\u200cی`,
		"山\u3000": `山\u3000`, "a\u202eb": `a\u202eb`, "\x1b[2J": `\x1b[2J`, "🏴\U000e0067": `🏴\U000e0067`,
	} {
		require.Equal(t, want, Printable(name))
	}
}
