package fencing

import (
	"fmt"
	"strconv"
)

// Token is a fencing token: a number that identifies a grant of a lock. Each exclusive grant of a name has a higher
// token than all earlier grants of that name, whatever happened to the cluster in between. Tokens have gaps, and are
// not timestamps. Zero means no token.
//
// A new cluster's tokens start at the number of microseconds since 1970. They are therefore higher than any token that
// a protected resource remembers from an earlier cluster, unless that cluster's tokens ran ahead of the clock. That can
// happen with locks that are granted from memory at a high rate, without a Raft round trip: fast-tier locks and locks
// cached with quorumlock.Linger. For details, see [the design of tokens]. Tokens have 16 digits. They fit a signed
// 64-bit column, and a float64 until the year 2255. The tokens of quorumlock.Dev count from the year 2000, so they are lower.
//
// In JSON a Token is nevertheless a string, as a precaution: the type allows numbers above 2^53, which many JSON
// parsers round.
//
// [the design of tokens]: https://github.com/quorumlock/quorumlock/blob/main/docs/design/tokens-and-backup.md
type Token uint64

// ParseToken is the inverse of [Token.String]. It accepts only decimal digits with no sign, space or leading zero. For
// any other text, or a number that overflows 64 bits, it returns an error that matches [ErrToken]. "0" parses as the
// zero Token, which every [Guard] rejects.
func ParseToken(s string) (Token, error) {
	n, err := strconv.ParseUint(s, 10, 64)
	// Accept only the canonical form, so that tokens can also be compared for equality as text.
	if err != nil || strconv.FormatUint(n, 10) != s {
		return 0, fmt.Errorf("%w: %s", ErrToken, quoteTruncated(s))
	}
	return Token(n), nil
}

// String returns the token in decimal.
func (t Token) String() string { return strconv.FormatUint(uint64(t), 10) }

// IsZero reports whether t is the zero Token, which no grant has.
func (t Token) IsZero() bool { return t == 0 }

// MarshalText returns the token in decimal, like String. It never fails.
func (t Token) MarshalText() ([]byte, error) {
	return strconv.AppendUint(nil, uint64(t), 10), nil
}

// UnmarshalText parses text like [ParseToken]. On error, *t is unchanged.
func (t *Token) UnmarshalText(text []byte) error {
	parsed, err := ParseToken(string(text))
	if err != nil {
		return err
	}
	*t = parsed
	return nil
}

// quoteTruncated quotes untrusted text for an error message, and truncates it to bound the message's length.
func quoteTruncated(s string) string {
	const maxLen = 64
	if len(s) <= maxLen {
		return strconv.Quote(s)
	}
	return fmt.Sprintf("%q and %d bytes more", s[:maxLen], len(s)-maxLen)
}
