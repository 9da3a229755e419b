package typed

import "bytes"

// PEM is like Text for a PEM file. It also drops the byte-order marks inside a bundle that was concatenated from
// several files, because encoding/pem would silently skip the block after each mark.
func PEM(b []byte) []byte { return bytes.ReplaceAll(Text(b), []byte(byteOrderMark), nil) }
