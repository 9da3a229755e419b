package protocol

import "crypto/sha256"

// ClientKey returns the key by which the cluster recognizes a client. If the client has a certificate, the key binds
// the secret to the certificate's name. The two kinds of key cannot collide, since a secret has the length of a SHA-256
// sum, and the hashed input with a name is longer.
func ClientKey(name string, secret []byte) [16]byte {
	sum := sha256.Sum256(secret)
	if name != "" {
		sum = sha256.Sum256(append([]byte(name+"\x00"), sum[:]...))
	}
	return [16]byte(sum[:16])
}
