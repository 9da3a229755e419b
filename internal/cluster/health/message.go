package health

import (
	"fmt"
	"slices"
	"strings"
)

// A Message is a summary, a warning or a reason to wait, in the order in which an operator needs its parts. No part ends
// with a period.
//
// It travels as one string in errors, in JSON and between releases. Parse recovers the parts, for display only.
type Message struct {
	Problem string // what is wrong, and where
	Step    string // what to do; "" if the step follows from the Cause
	Details string
}

const (
	stepLabel    = ". Next step: "
	detailsLabel = ". Details: "
)

// String returns the message as one line.
func (m Message) String() string {
	text := m.Problem
	if m.Step != "" {
		text += stepLabel + m.Step
	}
	if m.Details != "" {
		text += detailsLabel + m.Details
	}
	return text
}

// Parse reverses Message.String. Any other text, such as a summary from an earlier release, becomes the Problem.
func Parse(text string) (m Message) {
	text, m.Details, _ = strings.Cut(text, detailsLabel)
	m.Problem, m.Step, _ = strings.Cut(text, stepLabel)
	return m
}

// Advise returns the text of a message that has no details.
func Advise(problem, step string) string { return Message{Problem: problem, Step: step}.String() }

// Message returns the parts of the summary, with the next step.
func (r Report) Message() Message {
	m := Parse(r.Summary)
	m.Step = strings.TrimSuffix(r.NextStep(), ".")
	return m
}

// String returns the level and the summary. It leaves the next step out, since a log record has an attribute for it.
func (r Report) String() string {
	m := Parse(r.Summary)
	m.Step = ""
	return string(r.Level) + ": " + m.String()
}

// OtherWarnings returns the warnings that the summary does not already state. It is for display: programs that read the
// JSON rely on the complete list.
func OtherWarnings(summary string, warnings []string) []string {
	return slices.DeleteFunc(slices.Clone(warnings), func(w string) bool { return strings.HasPrefix(summary, w) })
}

// DescribeSilence says that the named processes do not respond. There must be at least one.
func DescribeSilence(names []string) string {
	const maxShown = 4 // all other voters of the largest cluster
	switch n := len(names); {
	case n == 1:
		return names[0] + " does not respond"
	case n > maxShown:
		return fmt.Sprintf("%s and %d more do not respond", strings.Join(names[:maxShown], ", "), n-maxShown)
	default:
		return fmt.Sprintf("%s and %s do not respond", strings.Join(names[:n-1], ", "), names[n-1])
	}
}
