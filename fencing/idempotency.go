package fencing

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
)

// keyLabel separates these keys from other hashes of the same parts. Keys outlive the program that created them, so
// never change the label or any other part of the derivation.
const keyLabel = "quorumlock idempotency key 1"

// keyBytes is the length to which the hash is truncated. 160 bits encode to 32 characters, which is short enough for
// providers that limit the key length, and makes collisions practically impossible.
const keyBytes = 20

var keyEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// IdempotencyKey returns a key that identifies a work item to a provider that cannot check a fencing token but does the
// work only once per key, as most payment providers do. Equal parts give the same key in every process and every
// release. The key is 32 characters from a-z and 2-7, derived from the SHA-256 of the length-prefixed parts, so ("ab",
// "c") differs from ("a", "bc"), and ("a") from ("a", "").
//
// Derive the key only from the work item: the operation, its target and, for recurring work, its period.
//
//	key := fencing.IdempotencyKey("payout", invoice.Number)
//
// Never include the token, the current time or an attempt number. The next holder has a different token but must
// present the same key, so that the provider recognizes a payment that was already made.
//
// If the store can check a token, prefer that. A token stops a stale holder from doing anything. A key only stops it
// from repeating this item, and only as long as the provider remembers the key. Use both where a local record and a
// remote effect belong together.
//
// IdempotencyKey panics if there are no parts: with one key for all items, the provider would silently drop all but the
// first.
func IdempotencyKey(parts ...string) string {
	if len(parts) == 0 {
		panic("fencing: IdempotencyKey needs the parts that name the work item")
	}
	buf := []byte(keyLabel)
	for _, part := range parts {
		buf = binary.BigEndian.AppendUint64(buf, uint64(len(part)))
		buf = append(buf, part...)
	}
	sum := sha256.Sum256(buf)
	return keyEncoding.EncodeToString(sum[:keyBytes])
}
