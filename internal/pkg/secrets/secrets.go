// Package secrets reads the text of Options.Secrets, as a person may have typed, pasted or saved it. No error contains
// any part of that text.
package secrets

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/typed"
)

const (
	// MinLen is the least number of characters in a secret. Whoever records a handshake can test guesses offline.
	MinLen = 32
	// Max is the most secrets that a process may have. A rotation needs two.
	Max = 8

	// Advice ends every error about a secret.
	Advice = "Make a secret with `openssl rand -base64 32`, and give the same one to every process"
)

// Parse returns the secrets in text, which are separated by commas or line breaks. It drops byte order marks, and the
// white space and quotes around each secret. The error continues a sentence that begins with the name of the text.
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

func split(text string) (all []string, err error) {
	text = typed.Value(string(typed.PEM([]byte(text)))) // typed.PEM handles the encodings of any text file
	isBinary := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	switch {
	case text == "":
		return nil, errors.New("is empty")
	case !utf8.ValidString(text) || strings.ContainsFunc(text, isBinary):
		return nil, errors.New("is not text, as when a Kubernetes Secret has it under data instead of stringData")
	case typed.HasUnexpandedVariable(text):
		return nil, errors.New("seems to contain a variable or a command that was not expanded, such as $(NAME), $NAME or {{ NAME }}")
	}
	hasSeveralLines := strings.Contains(text, "\n")
	for entry := range strings.SplitSeq(text, ",") {
		if typed.Value(entry) == "" {
			return nil, errors.New("has an empty secret before or after a comma")
		}
		for line := range strings.Lines(entry) {
			secret := typed.Value(line)
			// A comment or header would be a secret that everyone knows.
			isProse := hasSeveralLines && strings.ContainsFunc(secret, unicode.IsSpace)
			if isProse || strings.HasPrefix(secret, "#") {
				return nil, errors.New(`must contain only secrets, but has a line that begins with "#" or has several words`)
			}
			if secret != "" {
				all = append(all, secret)
			}
		}
	}
	return all, nil
}

func check(all []string) error {
	for i, secret := range all {
		switch n := utf8.RuneCountInString(secret); {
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
