package work

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"iter"
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// encode returns v as the value of a lock. texts point into v, and the longest of them is shortened until the value fits.
func encode(v any, texts ...*string) string {
	const step = 24
	for {
		value, _ := json.Marshal(v, json.OmitZeroStructFields(true), jsontext.AllowInvalidUTF8(true)) // strings and numbers cannot fail
		if len(value) <= wire.MaxValue || len(texts) == 0 {
			return string(value)
		}
		longest := slices.MaxFunc(texts, func(a, b *string) int { return len(*a) - len(*b) })
		if len(*longest) <= step {
			return string(value)
		}
		*longest = printable.Shorten(*longest, max(len(*longest)-step, step))
	}
}

// Values iterates over the holders of a lock, with their decoded values. Any program can take a lock of such a name, so
// it leaves out the holders with other values.
func Values[T any](lock *locktype.LockInfo) iter.Seq2[locktype.Holder, T] {
	return func(yield func(locktype.Holder, T) bool) {
		for _, h := range lock.Holders {
			var v T
			if json.Unmarshal([]byte(h.Value), &v) == nil && !yield(h, v) {
				return
			}
		}
	}
}
