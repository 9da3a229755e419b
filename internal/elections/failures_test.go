package elections

import (
	"errors"
	"net/url"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestFailingElectionsShareOneWarning(t *testing.T) {
	n := new(Reports)
	require.Empty(t, n.Warnings())

	removeA := n.AddFailure("a", "its function has failed", errors.New("first"))
	removeB := n.AddFailure("b\n", "its health check fails", errors.New("second,\nin two lines"))
	require.Equal(t, []string{`2 elections are failing in this process. The last was "b\n": its health check fails: second, in two lines`}, n.Warnings())

	removeB()
	removeB()
	require.Equal(t, []string{`election "a" is failing in this process: its function has failed: first`}, n.Warnings())
	removeA()
	require.Empty(t, n.Warnings())
}

func TestErrorTextIsOneShortLine(t *testing.T) {
	require.Equal(t, "a [2J b c d\uFFFD", ShortErrorText(errors.New("a\x1b[2J\r\n\tb\u2028c\u202ed\xff\n")))

	long := ShortErrorText(errors.New("x" + strings.Repeat("é", 1<<20)))
	require.True(t, utf8.ValidString(long))
	require.Equal(t, "x"+strings.Repeat("é", maxErrorText/2-2)+"…", long)

	indented := "<html>" + strings.Repeat("\n\t", maxErrorText) + "unavailable"
	require.Equal(t, "<html> unavailable", ShortErrorText(errors.New(indented)))
}

func TestErrorTextIsUnchanged(t *testing.T) {
	const text = `Get "https://app@api.example:8443/v1/users?page_token=2": unexpected token: EOF`
	require.Equal(t, text, ShortErrorText(errors.New(text)))
}

// In an outage, thousands of keys may fail with the body of an error page.
func TestErrorTextReadsOnlyTheBeginning(t *testing.T) {
	require.Equal(t, "503 …", ShortErrorText(errors.New("503"+strings.Repeat(" ", maxScannedText)+"unavailable")))
}

type panickingError struct{}

func (e panickingError) Error() string { panic(e) }

func TestErrorTextSurvivesAPanic(t *testing.T) {
	require.Equal(t, "the Error method of elections.panickingError has panicked", ShortErrorText(panickingError{}))
	require.Equal(t, "the Error method of *url.Error has panicked", ShortErrorText((*url.Error)(nil)))
	require.Equal(t, "no error was given", ShortErrorText(nil))
}
