package typed

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
)

// maxShownPath is the length above which a value is more likely a key than a path.
const maxShownPath = 512

// keyForms matches the forms in which keys are stored. Base64 contains slashes, so a slash is no sign of a path.
var keyForms = regexp.MustCompile(`(?s)` + strings.Join([]string{
	`-----(BEGIN|END)|PRIVATE KEY`, // PEM, whatever became of its line breaks
	`[\x00-\x1f].{30}`,             // several lines, or DER
	`M[C-H].CAQ.{40}`,              // base64 of a DER key of under 128 bytes: a sequence that begins with a version
	`MI[G-I].{150}`,                // base64 of a longer DER sequence
	`([^/\\.]|\\+[nr]){80}`,        // hexadecimal, or base64 of text, which has hardly any slashes
	`^[\w+/-]{43,}=+$`,             // a raw key of 32 bytes or more, in padded base64
	`^[\w+-]{43,}$`,                // the same without padding, or in hexadecimal
	`\bkty\\?"`,                    // a JSON Web Key
}, "|"))

// MayBeKey reports whether s, which should be a path, may be a private key instead. That happens when a secret is mapped
// to a variable, not to a file. It is a guess, so use it to keep s out of a message, and never to reject s.
func MayBeKey(s string) bool {
	bare := strings.Trim(Value(s), `"'`) // also without a stray quote
	return len(s) > maxShownPath || keyForms.MatchString(bare)
}

// ReadPEMFile is like os.ReadFile, but its error omits a path that may be a private key.
func ReadPEMFile(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && MayBeKey(path) {
		pathErr.Path = fmt.Sprintf("(%d bytes, not shown)", len(path)) // a caller may unwrap the error and log it
		return nil, fmt.Errorf("must be the path of a PEM file, but looks like a key or a certificate: %w", pathErr)
	}
	return content, err
}
