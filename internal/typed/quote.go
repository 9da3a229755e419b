package typed

import (
	"fmt"
	"strconv"
)

// MinSecretLen is the least number of characters in a secret. No private key is shorter either.
const MinSecretLen = 32

// Quote quotes rejected input for a message. It omits input that is long enough to be a secret or a key, since those
// get pasted into the wrong place, and messages get logged.
func Quote(s string) string {
	if len(s) >= MinSecretLen {
		return fmt.Sprintf("(%d bytes, not shown)", len(s))
	}
	return strconv.Quote(s)
}
