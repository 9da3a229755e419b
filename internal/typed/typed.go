// Package typed cleans up hand-typed input: text that people type, paste or save. The name has nothing to do with Go
// types. The package tolerates quotes that no shell removed, Windows line endings and byte-order marks, and URLs
// without a scheme.
package typed

import (
	"fmt"
	"strings"
	"unicode"

	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const byteOrderMark = "\uFEFF"

// quotes lists the pairs of quotation marks that may enclose a value. Word processors and chat programs insert the
// curly ones.
var quotes = [][2]string{{`"`, `"`}, {`'`, `'`}, {"“", "”"}, {"‘", "’"}}

// Value returns s without a byte-order mark, surrounding white space and enclosing quotes.
func Value(s string) string {
	s = strings.TrimSpace(strings.TrimPrefix(s, byteOrderMark))
	for _, pair := range quotes {
		rest, opened := strings.CutPrefix(s, pair[0])
		// In `"a","b"` the first and last quotes are not a pair.
		if inner, after, closed := strings.Cut(rest, pair[1]); opened && closed && after == "" {
			return Value(inner)
		}
	}
	return s
}

// List splits s at commas and white space, and omits empty values.
func List(s string) (values []string) {
	for field := range strings.FieldsFuncSeq(Value(s), func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		if v := Value(field); v != "" {
			values = append(values, v)
		}
	}
	return values
}

// Bool parses a boolean, ignoring case. It accepts the values of strconv.ParseBool, and y, yes, on, n, no and off.
func Bool(s string) (bool, error) {
	switch strings.ToLower(Value(s)) {
	case "1", "t", "true", "y", "yes", "on":
		return true, nil
	case "0", "f", "false", "n", "no", "off":
		return false, nil
	}
	return false, fmt.Errorf("%s must be 1, true, yes or on, or 0, false, no or off", Quote(s))
}

// Text returns the content of a text file as UTF-8 without a byte-order mark. It decodes UTF-16 that starts with a
// byte-order mark, which Windows PowerShell writes. Malformed UTF-16 becomes U+FFFD, and malformed UTF-8 stays as it is.
func Text(b []byte) []byte {
	text, _, _ := transform.Bytes(textunicode.BOMOverride(transform.Nop), b) // these decoders accept any input
	return text
}
