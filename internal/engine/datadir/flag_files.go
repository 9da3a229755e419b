package datadir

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

// flagChecksumLen is the length of the checksum at the start of each flag file, dragonboat's term for its small
// metadata files. The checksum consists of the last bytes of the content's MD5 hash.
const flagChecksumLen = 8

// parseFlagFile returns the content of a flag file and whether its checksum is correct. Dragonboat panics on a bad
// checksum.
func parseFlagFile(raw []byte) (content []byte, ok bool) {
	if len(raw) < flagChecksumLen {
		return nil, false
	}
	sum := md5.Sum(raw[flagChecksumLen:])
	return raw[flagChecksumLen:], bytes.Equal(raw[:flagChecksumLen], sum[md5.Size-flagChecksumLen:])
}

// hostIDFileName is the flag file in which dragonboat stores its hostID.
const hostIDFileName = "NODEHOST.ID"

// removeDamagedFlagFiles removes the flag files with dragonboat's host ID and hostname if they are damaged, so that it
// recreates them. Dragonboat writes them in place, so a crash can leave them empty. They only duplicate information in
// quorumlock.json.
func removeDamagedFlagFiles(dragonboatDir string, logger *slog.Logger) error {
	for _, name := range []string{filepath.Join(dragonboatDir, hostIDFileName), filepath.Join(dragonboatDir, hostnameFileName)} {
		raw, err := os.ReadFile(name)
		if _, intact := parseFlagFile(raw); intact || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			logger.Warn("removing a damaged metadata file, which the Raft engine will recreate", "err", fmt.Errorf("the checksum of %s is wrong", name))
			err = os.Remove(name)
		}
		if err != nil {
			return dirError(err)
		}
	}
	return nil
}
