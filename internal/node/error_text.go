package node

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

const (
	maxErrorText = 300 // bytes of an error that a warning shows
	// maxMaskedText bounds the work for a huge error. It is far above maxErrorText, because a credential may be
	// recognizable only by what follows it, such as the "@" after a URL's password.
	maxMaskedText = 8 << 10

	mask = "***"
)

// secretName matches the end of a name whose value is a credential, such as "db_password" or "X-Amz-Signature".
const secretName = `(?:pass(?:word|wd|phrase)|(?:\b|_)pass|pwd|secret|token|credentials?|signature|\bsig|` +
	`(?:api|access|account|private|secret)[_-]?key|[?&]key)`

// credentialForms match the usual credentials. The groups "before" and "after" are the text that stays.
var credentialForms = []*regexp.Regexp{
	// A PEM key, even one that is cut short.
	regexp.MustCompile(`(?P<before>-----BEGIN [A-Z ]*PRIVATE KEY-----).*`),
	// A URL's user information. The user name may be a token, and a password may have an unescaped "@", "/" or space.
	regexp.MustCompile(`(?P<before>://)(?:[^\s/:]*:\S*|[^\s/]+|[^\s/:]*:[^/@"]*)(?P<after>@)`),
	// The same without a scheme, as in MySQL's "user:password@tcp(host)/db".
	regexp.MustCompile(`(?P<before>[\w.-]:)[^\s/]\S*(?P<after>@)`),
	// net/url quotes the password as a port if it contains a "/", "?" or "#".
	regexp.MustCompile(`(?P<before>invalid port ":)[^"]*`),
	// HTTP headers.
	regexp.MustCompile(`(?i)(?P<before>(?:authorization|cookie)\\?["']? ?[:=] ?\[?\\?["']?)[^"'\]]+`),
	regexp.MustCompile(`(?i)(?P<before>\b(?:bearer|basic) )[\w.~+/=-]{16,}`),
	// A JSON Web Token.
	regexp.MustCompile(`\beyJ[\w-]+\.[\w-]+\.[\w-]*`),
	// A named value, as in a query, a connection string, JSON, YAML, a printed struct or a command line.
	regexp.MustCompile(`(?i)(?P<before>` + secretName + `\\?["']? ?[:=] ?|--[\w-]*` + secretName + ` )` +
		`(?:\\".*?(?:\\"|$)|"(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?|\{[^}]*\}?|[^\s&]+)`),
}

// PublicErrorText returns the text of an application's error for Status.Warnings, whose readers may not be
// authenticated. The text is one short line, with the usual credentials masked.
func PublicErrorText(err error) string {
	text := oneLine(truncateText(errorText(err), maxMaskedText))
	for _, form := range credentialForms {
		text = form.ReplaceAllString(text, "${before}"+mask+"${after}")
	}
	return truncateText(text, maxErrorText)
}

// errorText calls the Error method, which panics if err holds a nil pointer, for example.
func errorText(err error) (text string) {
	if err == nil {
		return "no error was given"
	}
	defer func() {
		if recover() != nil { // the value of the panic may panic too when it is printed
			text = fmt.Sprintf("the Error method of %T has panicked", err)
		}
	}()
	return err.Error()
}

// oneLine replaces each run of white space and unprintable characters with one space.
func oneLine(text string) string {
	isGap := func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "\uFFFD"), isGap), " ")
}

// truncateText cuts text to limit bytes, between two characters, and marks the cut.
func truncateText(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "..."
}
