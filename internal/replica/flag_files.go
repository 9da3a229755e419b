package replica

import (
	"bytes"
	"crypto/md5"
)

// flagSum is the length of the checksum with which each of the engine's small files begins: the end of an MD5.
const flagSum = 8

// flagContent returns what such a file holds, and whether it is intact. The engine panics over one that is not.
func flagContent(raw []byte) (content []byte, ok bool) {
	if len(raw) < flagSum {
		return nil, false
	}
	sum := md5.Sum(raw[flagSum:])
	return raw[flagSum:], bytes.Equal(raw[:flagSum], sum[md5.Size-flagSum:])
}
