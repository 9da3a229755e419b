package elections

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

const (
	maxErrorText = 300 // bytes of an error that a warning shows
	// maxScannedText bounds the work for a huge error. It is above maxErrorText, because white space shrinks.
	maxScannedText = 4 * maxErrorText
)

// ShortErrorText returns the text of an application's error as one short, printable line. That text may have secrets, so it
// belongs only where the dashboard reads it: in Status.Warnings, and in the values of package work.
func ShortErrorText(err error) string {
	return printable.Shorten(oneLine(printable.Shorten(errorText(err), maxScannedText)), maxErrorText)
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
