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

// hostIDName is where the engine notes its hostID.
const hostIDName = "NODEHOST.ID"

// dropDamagedFlags removes the files in which the engine describes itself if they are damaged, so that it writes them anew.
// They only repeat what the marker says, and the engine writes them in place, so a crash can leave them empty.
func dropDamagedFlags(engine string, logger *slog.Logger) error {
	for _, name := range []string{filepath.Join(engine, hostIDName), filepath.Join(engine, flagName)} {
		raw, err := os.ReadFile(name)
		if _, intact := flagContent(raw); intact || errors.Is(err, fs.ErrNotExist) {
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
