// Package report defines what instances tell each other, above all the [Report] in which an instance describes itself. Package
// exchange sends these values.
//
// They travel as JSON between different releases, so their keys must not change.
package report
