package datadir

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
)

// A checksummedFile is a pointer to a struct that is stored as JSON with a format version and a checksum. The checksum
// is the CRC-32C of the struct's compact JSON with an empty checksum field. It therefore covers the names and the order
// of the fields, but not the white space in the file. In memory the checksum field is always empty.
type checksummedFile interface {
	// formatAndChecksum returns the file's format version and the address of its checksum field.
	formatAndChecksum() (format int, sum *string)
}

func indentedJSON(v any) ([]byte, error) { return json.MarshalIndent(v, "", "  ") }

// encodeChecksummed returns the stored form of f, which ends with a newline. layout selects the white space.
func encodeChecksummed(f checksummedFile, layout func(any) ([]byte, error)) ([]byte, error) {
	_, sum := f.formatAndChecksum()
	*sum = checksum(f)
	raw, err := layout(f)
	*sum = ""
	return append(raw, '\n'), err
}

// decodeChecksummed decodes raw into f and verifies its format version. It returns errMismatch if the checksum is wrong.
func decodeChecksummed(raw []byte, f checksummedFile, wantFormat int, errMismatch error) error {
	if err := json.Unmarshal(raw, f); err != nil {
		return fmt.Errorf("damaged: %w", err)
	}
	format, sum := f.formatAndChecksum()
	if format != wantFormat {
		return fmt.Errorf("the file has format %d, but this release supports format %d", format, wantFormat)
	}
	if stored := *sum; stored != checksum(f) {
		return errMismatch
	}
	return nil
}

// writeChecksummed atomically replaces the file at path with f.
func (d *Dir) writeChecksummed(path string, f checksummedFile, layout func(any) ([]byte, error)) error {
	raw, err := encodeChecksummed(f, layout)
	if err == nil {
		err = d.replaceFile(path, raw)
	}
	return dirError(err)
}

// checksum empties the checksum field of f, and returns its correct value.
func checksum(f checksummedFile) string {
	_, sum := f.formatAndChecksum()
	*sum = ""
	raw, _ := json.Marshal(f) // the files have no field that can fail
	return fmt.Sprintf("%08x", crc32.Checksum(raw, crc32.MakeTable(crc32.Castagnoli)))
}
