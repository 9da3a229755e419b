package secrets

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file tells a secret from the text that takes its place by mistake. No single character shows the difference,
// because a generated password may contain any punctuation. But a reference, a path, a variable and a line of a
// configuration file are made of words, and random text hardly ever is. docs/design/network.md has the error rates.

const (
	// A word is a number, or letters in lower case, upper case or camel case, which may end with a number.
	word = `(?:\d+|(?:[\p{Ll}\p{Lo}]+|\p{Lu}+|\p{Ll}*(?:\p{Lu}\p{Ll}{2,})+)\d*)`
	// A name is one word, or several that are joined.
	name = word + `(?:[-_.+:/\\ ]` + word + `)*`
	// An identifier may also have digits inside, as k8s and a hash do, or short words, as myAppV2 does.
	identifier = `(?:` + word + `|[a-z\d]+|[A-Z\d]+|[a-z]*(?:[A-Z][a-z]+)*[A-Z]*\d*)`
	// An encoded value is base64 in either alphabet, hexadecimal or a UUID.
	encoded = `[\w+/-]{32,}={0,2}`

	punctuation = `[^\pL\d]`
	// The delimiters of configuration files, and the invisible characters that come with pasted text.
	delimiter = "[:=;|\\\\\"'`“”‘’()<>{}[\\]\\p{Cf}]"
)

// A name of this length hardly ever comes about by chance. Base64 has more letters, and needs a longer name.
const (
	minNameLen         = 7
	minNameLenInBase64 = 22
)

var (
	base64Only   = regexp.MustCompile(`^[A-Za-z\d+/]+$`)
	paddedBase64 = regexp.MustCompile(`^(?:[A-Za-z\d+/]{4})+(?:[A-Za-z\d+/]{3}=|[A-Za-z\d+/]{2}==)$`)
	encodedOnly  = regexp.MustCompile(`^` + encoded + `$`)

	// A passphrase has words too, but no sign of a syntax. A dot counts only ahead of a file name's extension.
	syntax = regexp.MustCompile("[:=/\\\\${<%]|^[#;`[(]|^[\\w-]+\\.[a-z]+$")

	severalWords    = regexp.MustCompile(`^` + punctuation + `*` + word + `(?:` + punctuation + `+` + word + `)+` + punctuation + `*$`)
	identifiersOnly = regexp.MustCompile(`^` + punctuation + `*` + identifier + `(?:[-_.+:/\\ =#@$]+` + identifier + `)*` + punctuation + `*$`)

	// These signs need several characters in a row, so they count whatever the rest of the text is.
	clearSyntax = regexp.MustCompile(strings.Join([]string{
		"^\\$\\(.*\\)$|^`.* .*`$",                                    // a command
		`^\$\{.*\}$|\$\{[\w.:-]{2,}\}|\$\([\w. /-]{3,}\)`,            // a variable
		`%[A-Z_]{4,}%|%(?:[A-Z][a-z]{2,})+%`,                         // a variable of Windows
		`\{\{.*\}\}|#\{[\w.:-]{8,}\}`,                                // a template
		`^(?:\.\.?/|~/|file:|\$[A-Z_]{3,}/|/[\w./-]*[._-][\w./-]*$)`, // a path
		`\b[a-z]{2,}\d?://`,                                          // a URL
	}, "|"))

	// The name ahead of a value, or the first directories of a path.
	leadingName = longest(`^(?:[<{]?["']?|[$@]|~?/|\.\.?/|[A-Z]:\\)` + name + `["']? ?[:=/\\]`)
	// Encoded values with nothing but names and delimiters around them.
	delimitedValue = regexp.MustCompile(`^[$#]?` + delimiter + `*(?:` + name + delimiter + `+)*` + encoded +
		`(?:` + delimiter + `+(?:` + name + `|` + encoded + `))*` + delimiter + `*$`)
)

func longest(expression string) *regexp.Regexp {
	re := regexp.MustCompile(expression)
	re.Longest()
	return re
}

// beginsWithName reports whether text begins as a reference, a path, a variable or a line of a configuration file does.
// It is false for every output of `openssl rand -base64 32`.
func beginsWithName(text string) bool {
	switch {
	case paddedBase64.MatchString(text), !syntax.MatchString(text):
		return false
	case severalWords.MatchString(text), identifiersOnly.MatchString(text), clearSyntax.MatchString(text):
		return true
	case filepath.IsAbs(text) && beginsWithDirectory(text):
		return true
	case base64Only.MatchString(text):
		return len(leadingName.FindString(text)) >= minNameLenInBase64
	}
	return len(leadingName.FindString(text)) >= minNameLen
}

// beginsWithDirectory reports whether text begins with a directory that exists. A slash alone shows nothing, because
// base64 contains slashes.
func beginsWithDirectory(text string) bool {
	rest := strings.TrimLeft(filepath.ToSlash(text), "/")
	firstName, _, _ := strings.Cut(rest, "/")
	info, err := os.Stat(text[:len(text)-len(rest)] + firstName)
	return err == nil && info.IsDir()
}

// hasTextBesideSecret reports whether text has a comment, or a part that would be a secret by itself.
func hasTextBesideSecret(text string) bool {
	if fields := strings.Fields(text); len(fields) > 1 {
		return slices.ContainsFunc(fields, isLongEnough) || comment.MatchString(text)
	}
	return delimitedValue.MatchString(text) && !encodedOnly.MatchString(text)
}
