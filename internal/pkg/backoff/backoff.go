// Package backoff computes the delays between the attempts of an operation that is retried.
package backoff

import "time"

// Exponential is a sequence of delays that starts at Min and doubles up to Max. It is not safe for concurrent use.
type Exponential struct {
	Min, Max time.Duration

	last time.Duration // the delay that Next returned last, or 0
}

// Next returns the delay before the next attempt.
func (b *Exponential) Next() time.Duration {
	b.last = min(max(2*b.last, b.Min), b.Max)
	return b.last
}

// Reset starts the sequence again at Min.
func (b *Exponential) Reset() { b.last = 0 }

// The bounds of Default.
const (
	DefaultMin = 5 * time.Millisecond
	DefaultMax = 100 * time.Millisecond
)

// Default returns the sequence for retries of a request to the cluster.
func Default() Exponential { return Exponential{Min: DefaultMin, Max: DefaultMax} }
