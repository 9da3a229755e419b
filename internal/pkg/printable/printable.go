// Package printable makes text from another process safe to show.
package printable

import (
	"strconv"
	"strings"
	"unicode"
)

// Escape escapes control characters and other unprintable runes, so that text from another process is safe to
// include in an error that may reach a terminal or a log.
func Escape(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		quoted := strconv.QuoteRuneToASCII(r)
		b.WriteString(quoted[1 : len(quoted)-1])
	}
	return b.String()
}

// Shorten cuts text between two characters, and marks the cut. The result has at most maxBytes, which must leave room for the mark.
func Shorten(text string, maxBytes int) string {
	const mark = "…"
	if len(text) <= maxBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxBytes-len(mark)], "") + mark
}
