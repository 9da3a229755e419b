package spread

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// MaxKeys is the length of the longest list that a member accepts.
const MaxKeys = 100_000

// CheckPrefix validates the prefix of a spread.
func CheckPrefix(prefix string) error {
	const maxPrefix = wire.MaxName - len(LockSuffix)
	switch {
	case prefix == "" || len(prefix) > maxPrefix:
		return check.Invalid("prefix", check.Quote(prefix), fmt.Sprintf(`must be 1 to %d bytes, such as "tenant/"`, maxPrefix))
	case shard.IsFast(prefix):
		return check.Invalid("prefix", check.Quote(prefix), fmt.Sprintf("must not begin with %q: a spread is replicated", shard.FastPrefix))
	}
	return check.Lockable(prefix)
}

// A List holds the valid keys of one member. It does not change.
type List struct {
	keys []hashedKey // sorted
}

type hashedKey struct {
	hash uint64
	key  string
}

func hashed(key string) hashedKey {
	h := fnv.New64a()
	_, _ = h.Write([]byte(key))
	// FNV hardly changes its high bits for the last bytes of a key. The multiplication carries the low bits upward.
	return hashedKey{hash: h.Sum64() * 0x9e3779b97f4a7c15, key: key}
}

func compareKeys(a, b hashedKey) int {
	return cmp.Or(cmp.Compare(a.hash, b.hash), strings.Compare(a.key, b.key))
}

// sortByHash gives keys the order in which members divide them. A member takes consecutive keys, and keys with similar
// names often have a similar cost. Each seed gives another order.
func sortByHash(keys []string, seed uint64) {
	sorted := make([]hashedKey, len(keys))
	for i, key := range keys {
		sorted[i] = hashed(key)
		sorted[i].hash *= 2*seed + 1 // an odd factor keeps the hashes distinct
	}
	slices.SortFunc(sorted, compareKeys)
	for i, k := range sorted {
		keys[i] = k.key
	}
}

// NewList returns the valid keys, each once. If it has left out any key, the error names the first few. If there are too
// many keys, the list is nil.
func NewList(prefix string, keys []string) (*List, error) {
	if len(keys) > MaxKeys {
		return nil, check.Invalid("list", fmt.Sprintf("of %d keys", len(keys)), fmt.Sprintf("must have at most %d keys", MaxKeys))
	}
	var problems problemList
	rules := newKeyRules(prefix)
	valid := make([]hashedKey, 0, len(keys))
	for _, key := range keys {
		if rule := rules.brokenBy(key); rule != "" {
			problems.add(key, rule)
			continue
		}
		valid = append(valid, hashed(key))
	}
	slices.SortFunc(valid, compareKeys)
	for i := 1; i < len(valid); i++ {
		isFirstRepeat := valid[i] == valid[i-1] && (i == 1 || valid[i] != valid[i-2])
		if isFirstRepeat {
			problems.add(valid[i].key, "is repeated, and runs only once")
		}
	}
	return &List{keys: slices.Compact(valid)}, problems.err()
}

// keyRules checks the keys of one prefix. Every key of a list may be invalid and of any length, so a check builds no error,
// and reads a key only if its length is valid.
type keyRules struct {
	prefix     string
	lengthRule string
}

func newKeyRules(prefix string) keyRules {
	return keyRules{prefix, fmt.Sprintf("must be 1 to %d bytes of UTF-8", wire.MaxName-len(prefix))}
}

// brokenBy returns the rule that a key breaks, or "" if the key is valid.
func (r keyRules) brokenBy(key string) string {
	if key == "" || len(r.prefix)+len(key) > wire.MaxName || !utf8.ValidString(key) {
		return r.lengthRule
	}
	switch name := r.prefix + key; {
	case strings.HasSuffix(name, LockSuffix):
		return `must not end with "` + LockSuffix + `"`
	case shard.IsFast(name) || strings.HasPrefix(name, shard.OwnershipLockPrefix):
		return "must not complete the prefix to a name of the fast tier"
	}
	return ""
}

// Len returns the number of keys. A nil List is empty.
func (l *List) Len() int { return len(l.all()) }

func (l *List) all() []hashedKey {
	if l == nil {
		return nil
	}
	return l.keys
}

// Has reports whether the key is in the list.
func (l *List) Has(key string) bool {
	_, found := slices.BinarySearchFunc(l.all(), hashed(key), compareKeys)
	return found
}

// Hash returns a number by which Find knows a key. Members of different releases exchange it.
func Hash(key string) uint64 { return hashed(key).hash }

// Find returns the listed key with a Hash.
func (l *List) Find(hash uint64) (key string, ok bool) {
	i, ok := slices.BinarySearchFunc(l.all(), hash, func(k hashedKey, hash uint64) int { return cmp.Compare(k.hash, hash) })
	if !ok {
		return "", false
	}
	return l.keys[i].key, true
}

// Without returns a list that lacks the given keys.
func (l *List) Without(keys map[string]bool) *List {
	if len(keys) == 0 {
		return l
	}
	return &List{keys: slices.DeleteFunc(slices.Clone(l.all()), func(k hashedKey) bool { return keys[k.key] })}
}

// A problemList keeps the first few errors about keys, and counts all of them.
type problemList struct {
	first []string
	count int
}

func (p *problemList) add(key, rule string) {
	p.count++
	if len(p.first) < MaxNamedKeys {
		p.first = append(p.first, check.Invalid("key", check.Quote(key), rule).Error())
	}
}

func (p *problemList) err() error {
	if p.count == 0 {
		return nil
	}
	text := strings.Join(p.first, "; ")
	if omitted := p.count - len(p.first); omitted > 0 {
		return fmt.Errorf("%s; and %d more", text, omitted)
	}
	return errors.New(text)
}
