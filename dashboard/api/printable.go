package api

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Printable escapes invisible characters and terminal control sequences in a name. It keeps those that belong to ordinary
// text: the joiners within a word or an emoji, the tags of a flag, and an ideographic space between words. Use the
// result for display only, and not as the name of a lock.
func Printable(name string) string {
	if isPlainASCII := !strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' }); isPlainASCII {
		return name
	}
	var b strings.Builder
	var previous rune
	for name != "" {
		r, size := utf8.DecodeRuneInString(name)
		next, _ := utf8.DecodeRuneInString(name[size:])
		switch {
		case r == blackFlag:
			size = len(flag.FindString(name))
			b.WriteString(name[:size])
		case unicode.IsPrint(r), size < len(name) && belongsBetween(previous, r, next):
			b.WriteRune(r)
		default:
			quoted := strconv.QuoteRuneToASCII(r)
			b.WriteString(quoted[1 : len(quoted)-1])
		}
		previous, name = r, name[size:]
	}
	return b.String()
}

const (
	nonJoiner        = '\u200c'
	joiner           = '\u200d'
	ideographicSpace = '\u3000'
	blackFlag        = '\U0001f3f4'
)

// flag matches a black flag, with the tags that make it the flag of a region such as Scotland.
var flag = regexp.MustCompile(`^\x{1f3f4}([\x{e0061}-\x{e007a}]{5}\x{e007f})?`)

// belongsBetween reports whether an invisible character changes how its neighbors look. Elsewhere it would make two
// different names look the same.
func belongsBetween(previous, r, next rune) bool {
	if !isVisible(previous) || !isVisible(next) {
		return false
	}
	return r == ideographicSpace || (r == joiner || r == nonJoiner) && max(previous, next) > unicode.MaxASCII
}

func isVisible(r rune) bool { return r != ' ' && unicode.IsPrint(r) }
