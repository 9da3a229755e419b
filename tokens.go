package quorumlock

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// tokenAt returns the number of microseconds since 1970, of which a float64 holds each until the
// year 2255. A counter that began at or below that, and advances by less than a million a second,
// stays below it. Blocks of the fast tier and of Linger can outrun it: see docs/design/backup.md.
func tokenAt(now time.Time) fencing.Token { return fencing.Token(max(now.UnixMicro(), 0)) }
