package peer

import (
	"strconv"
	"strings"
	"unicode"
)

// Printable makes a text of another process fit for an error, which may reach a terminal or a
// log: what cannot be seen, or what a terminal obeys, is escaped.
func Printable(text string) string {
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
