package replica

import (
	"bytes"
	"crypto/md5"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
)

// flagChecksumLen is the length of the checksum with which each of the engine's small files begins: the end of an MD5.
const flagChecksumLen = 8

// parseFlagFile returns what such a file holds, and whether it is intact. The engine panics over one that is not.
func parseFlagFile(raw []byte) (content []byte, ok bool) {
	if len(raw) < flagChecksumLen {
		return nil, false
	}
	sum := md5.Sum(raw[flagChecksumLen:])
	return raw[flagChecksumLen:], bytes.Equal(raw[:flagChecksumLen], sum[md5.Size-flagChecksumLen:])
}

// hostIDName is where the engine notes its hostID.
const hostIDName = "NODEHOST.ID"

// removeDamagedFlagFiles removes the files in which the engine describes itself if they are damaged, so that it writes them anew.
// They only repeat what the marker says, and the engine writes them in place, so a crash can leave them empty.
func removeDamagedFlagFiles(engine string, logger *slog.Logger) error {
	for _, name := range []string{filepath.Join(engine, hostIDName), filepath.Join(engine, hostFlagName)} {
		raw, err := os.ReadFile(name)
		if _, intact := parseFlagFile(raw); intact || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			logger.Warn("a file of the engine is damaged: it is written anew", "err", fmt.Errorf("the checksum of %s is wrong", name))
			err = os.Remove(name)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", ErrDirectory, err)
		}
	}
	return nil
}
