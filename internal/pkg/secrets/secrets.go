// Package secrets reads the text of Options.Secrets, as a person may have typed, pasted or saved it. No error contains
// any part of that text.
package secrets

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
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

// Parse returns the secrets in text, which are separated by commas or line breaks. It drops byte order marks, the white
// space and quotes around each secret, and the brackets around a list. The error continues a sentence that begins with
// the name of the text.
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

// A comment, a separator line or a path would be a secret that everyone knows.
var (
	comment       = regexp.MustCompile(`(^|[\s,])#`)
	letterOrDigit = regexp.MustCompile(`[\pL\pN]`)
	// Base64 may begin with a slash, but has no dot, dash or underscore.
	pathForms = regexp.MustCompile(`^(\.\.?/|~/|file:|/.*[._-])`)
)

func split(text string) (all []string, err error) {
	// typed.PEM handles the encodings of any text file.
	text = typed.Value(string(typed.PEM([]byte(text))))
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") { // as JSON and Helm print a list
		text = strings.TrimSpace(text[1 : len(text)-1])
	}
	isBinary := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	switch {
	case text == "":
		return nil, errors.New("is empty")
	case !utf8.ValidString(text) || strings.ContainsFunc(text, isBinary):
		return nil, errors.New("is not text, as when a Kubernetes Secret has it under data instead of stringData")
	case typed.HasUnexpandedVariable(text):
		return nil, errors.New("seems to contain a variable or a command that was not expanded, such as $(NAME), $NAME or {{ NAME }}")
	case comment.MatchString(text):
		return nil, errors.New(`must contain only secrets, but has a comment that begins with "#"`)
	}
	hasSeveralLines := strings.Contains(text, "\n")
	for entry := range strings.SplitSeq(text, ",") {
		if typed.Value(entry) == "" {
			return nil, errors.New("has an empty secret before or after a comma")
		}
		for line := range strings.Lines(entry) {
			switch secret, words := typed.Value(line), typed.List(line); {
			case secret == "":
			case !slices.ContainsFunc(words, isShort): // one word, or a list with spaces
				all = append(all, words...)
			case hasSeveralLines && len(words) > 1:
				return nil, errors.New("must contain only secrets, but has several lines, and one of them has several words")
			default: // a phrase
				all = append(all, secret)
			}
		}
	}
	return all, nil
}

func isShort(secret string) bool { return utf8.RuneCountInString(secret) < MinLen }

// LooksLikePath reports whether value begins with a directory that exists. A slash alone shows nothing, because base64
// contains slashes.
func LooksLikePath(value string) bool {
	rest := strings.TrimLeft(filepath.ToSlash(value), "/")
	firstName, _, _ := strings.Cut(rest, "/")
	info, err := os.Stat(value[:len(value)-len(rest)] + firstName)
	return err == nil && info.IsDir()
}

func check(all []string) error {
	if len(all) == 0 {
		return errors.New("is empty")
	}
	for i, secret := range all {
		switch n := utf8.RuneCountInString(secret); {
		case pathForms.MatchString(secret), filepath.IsAbs(secret) && LooksLikePath(secret):
			return errors.New("looks like a path, but must be the secret itself. For a file, app.FromEnv has QUORUMLOCK_SECRET_FILE")
		case !letterOrDigit.MatchString(secret):
			return errors.New("has a secret without any letter or digit")
		case strings.HasPrefix(secret, "[") || strings.HasSuffix(secret, "]"):
			return errors.New("has a bracket that does not enclose the whole list")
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
