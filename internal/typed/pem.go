package typed

import (
	"bytes"
	"errors"
	"fmt"
	"os"
)

// This file cleans up PEM files. The package is named for input that a person has typed, not for Go types.

// PEM cleans up a PEM file that a person has saved from an editor or a shell. Like Text, it converts the file to UTF-8
// without a leading byte-order mark. It also drops the byte-order marks inside a bundle that was concatenated from
// several files, because encoding/pem would silently skip the block after each mark.
func PEM(b []byte) []byte { return bytes.ReplaceAll(Text(b), []byte(byteOrderMark), nil) }

// ReadPEMFile is like os.ReadFile, but its error never has the path: a key that is mapped to a variable instead of a
// file ends up there.
func ReadPEMFile(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("must be the path of a PEM file, and not its content: %w", errors.Unwrap(err))
	}
	return content, nil
}
