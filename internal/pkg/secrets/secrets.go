// Package secrets reads the text of Options.Secrets, as a person may have typed, pasted or saved it. No error contains
// any part of that text.
package secrets

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/typed"
)

const (
	// MinLen is the least number of characters in a secret. Whoever records a handshake can test guesses offline.
	MinLen = typed.MinSecretLen
	// Max is the most secrets that a process may have. A rotation needs two.
	Max = 8

	// Advice ends every error about a secret.
	Advice = "Make a secret with `openssl rand -base64 32`, and give the same one to every process"
)

// Parse returns the secrets in text, which are separated by commas or line breaks. It drops byte order marks, the white
// space and quotes around each secret, and the brackets around a list. The error continues a sentence that begins with
// the name of the text.
//
// Parse refuses a name beside a secret, and does not drop the name. Processes of different releases must read the same
// secret from the same text, or they could not connect during a rolling update.
func Parse(text string) ([]string, error) {
	all, err := split(text)
	if err == nil {
		err = check(all)
	}
	if err != nil {
		return nil, fmt.Errorf("%w. %s", err, Advice)
	}
	return all, nil
}

var (
	comment       = regexp.MustCompile(`(^|\s)#`)
	letterOrDigit = regexp.MustCompile(`[\pL\pN]`)
)

func split(raw string) (all []string, err error) {
	// typed.PEM handles the encodings of any text file.
	text := typed.Value(string(typed.PEM([]byte(raw))))
	if isInBrackets(text) { // as JSON and Helm print a list
		text = strings.TrimSpace(text[1 : len(text)-1])
	}
	isBinary := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	// A replacement character that stands for malformed UTF-16 must not become a part of the secret.
	isMalformed := !utf8.ValidString(raw) && strings.ContainsRune(text, utf8.RuneError)
	switch {
	case text == "":
		return nil, errors.New("is empty")
	case isMalformed || strings.ContainsFunc(text, isBinary):
		return nil, errors.New("is not text, as when a Kubernetes Secret has it under data instead of stringData")
	}
	hasSeveralLines := strings.Contains(text, "\n")
	for entry := range strings.SplitSeq(text, ",") {
		if typed.Value(entry) == "" {
			return nil, errors.New("has an empty secret before or after a comma")
		}
		for line := range strings.Lines(entry) {
			found := splitLine(line)
			// A title or a name would be a further secret, which everyone knows.
			mayBeTitle := hasSeveralLines || len(found) > 1
			if mayBeTitle && slices.ContainsFunc(found, looksLikeTitle) {
				return nil, explainOtherText(line)
			}
			all = append(all, found...)
		}
	}
	return all, nil
}

// splitLine returns the secrets in a line without commas. Spaces separate secrets, unless the line is a passphrase.
func splitLine(line string) []string {
	fields := typed.List(line)
	if slices.ContainsFunc(fields, isShort) {
		return []string{typed.Value(line)}
	}
	return fields
}

func looksLikeTitle(s string) bool {
	return len(typed.List(s)) > 1 || severalWords.MatchString(s) || comment.MatchString(s)
}

func isInBrackets(s string) bool { return strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") }

func isShort(secret string) bool { return utf8.RuneCountInString(secret) < MinLen }

func isLongEnough(secret string) bool { return !isShort(secret) }

func check(all []string) error {
	if len(all) == 0 {
		return errors.New("is empty")
	}
	for i, secret := range all {
		switch n := utf8.RuneCountInString(secret); {
		case !letterOrDigit.MatchString(secret):
			return errors.New("has a secret without any letter or digit")
		case isInBrackets(secret):
			return errors.New("has a bracket that does not enclose the whole list")
		case beginsWithName(secret):
			return explainName(secret)
		case hasTextBesideSecret(secret):
			return explainOtherText(secret)
		case n >= MinLen:
		case len(all) == 1:
			return fmt.Errorf("has %d characters: a secret needs at least %d", n, MinLen)
		default:
			return fmt.Errorf("has %d secrets, separated by commas or line breaks, and number %d has %d characters: each needs at least %d",
				len(all), i+1, n, MinLen)
		}
	}
	if len(all) > Max {
		return fmt.Errorf("has %d secrets, separated by commas or line breaks: the limit is %d", len(all), Max)
	}
	return nil
}

// explainOtherText returns the error for a line that contains something other than a secret.
func explainOtherText(line string) error {
	if comment.MatchString(line) {
		return errors.New(`must contain only secrets, but has a comment that begins with "#". ` +
			`If a secret begins so, put all secrets on one line, with commas between them`)
	}
	return errors.New("must contain only secrets, but has other text too, such as a title, a stray quote, " +
		"or a name as in YAML, JSON or a .env file. Keep only the value, and put a comma between two secrets")
}

// explainName returns the error for a text that begins with a name.
func explainName(text string) error {
	if comment.MatchString(text) {
		return explainOtherText(text)
	}
	return errors.New("must be only the value of the secret, but begins with a name. It looks like a path, a variable that was not expanded, " +
		"a reference that was not resolved, or a line of YAML, JSON or a .env file. For a file, app.FromEnv has QUORUMLOCK_SECRET_FILE")
}
