package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// bootHistoryName is the file that holds the boot history. It is separate from the marker (the file that identifies the
// directory's replica and its latest start) because older releases verify a checksum over all marker fields, and must
// be able to read the marker during an upgrade.
const bootHistoryName = "lives.json"

const bootHistoryFormat = 1

// A bootHistoryFile lists the starts of a data directory, each with its epoch (sequence number) and incarnation (random
// ID). A start is "exposed" once a peer may know of it. Peers compare boot histories to detect a directory that was
// copied or rolled back. The file is written before the marker records a new start.
type bootHistoryFile struct {
	Format       int         `json:"format"`
	Boots        []peer.Boot `json:"starts"`           // oldest first
	Published    bool        `json:"shown"`            // the latest start is exposed
	CompleteFrom uint64      `json:"from"`             // from this epoch on, Boots lists every exposed start
	Legacy       bool        `json:"former,omitempty"` // earlier starts were never recorded, rather than pruned
	Sum          string      `json:"sum"`              // see checksummedFile
}

// beginIncarnation assigns this start its epoch and random incarnation, and makes both durable.
//
// The previous start is dropped from the history if no peer can know of it. It would only lengthen the list. Also, if
// the directory was copied during that start, the start must not appear in the later histories of both copies.
func (d *directory) beginIncarnation() error {
	past, err := d.readBootHistory()
	if err != nil {
		return err
	}
	boot := peer.Boot{Epoch: d.identity.Epoch + 1, Incarnation: rand.Uint64()}
	d.bootHistory = past.Next(boot)
	if d.identity.State == stateBootstrapped {
		if err := d.writeLastBoot(boot); err != nil {
			return err
		}
	}
	if d.identity.Epoch > 0 { // on the first start the marker comes first, since files without a marker are rejected
		if err := d.writeBootHistory(false); err != nil {
			return err
		}
	}
	d.identity.Epoch, d.identity.Incarnation = boot.Epoch, boot.Incarnation
	return d.save()
}

// readBootHistory returns the starts that peers may have seen, up to the one that the marker records.
func (d *directory) readBootHistory() (peer.BootHistory, error) {
	if d.identity.Epoch == 0 {
		return peer.BootHistory{}, nil
	}
	current := peer.Boot{Epoch: d.identity.Epoch, Incarnation: d.identity.Incarnation}
	raw, err := os.ReadFile(d.file(bootHistoryName))
	if errors.Is(err, fs.ErrNotExist) {
		return peer.LegacyHistory(current), nil
	}
	if err != nil {
		return peer.BootHistory{}, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	f, err := decodeBootHistory(raw)
	if err != nil {
		return peer.BootHistory{}, d.damageError(fmt.Errorf("%s: %w", d.file(bootHistoryName), err))
	}
	latest := f.Boots[len(f.Boots)-1]
	switch {
	case latest == current && f.Published:
	case latest == current, latest.Epoch == current.Epoch+1 && !f.Published: // the second case is an interrupted start
		f.Boots = f.Boots[:len(f.Boots)-1]
	case latest.Epoch > current.Epoch: // continuing would reuse an epoch
		return peer.BootHistory{}, d.damageError(fmt.Errorf("%s is of start %d, and %s of start %d: an older file was put back",
			d.file(identityFileName), current.Epoch, d.file(bootHistoryName), latest.Epoch))
	default: // a release that does not write this file ran in between
		return peer.LegacyHistory(current), nil
	}
	if err := d.checkLastBoot(current); err != nil {
		return peer.BootHistory{}, err
	}
	return peer.BootHistory{Boots: f.Boots, CompleteFrom: f.CompleteFrom, Legacy: f.Legacy}, nil
}

// markBootPublished durably records that peers may know of this start. It must be called before any peer can learn of it.
func (d *directory) markBootPublished() error {
	d.bootHistoryMu.Lock()
	defer d.bootHistoryMu.Unlock()
	if d.bootPublished {
		return nil
	}
	err := d.writeBootHistory(true)
	d.bootPublished = err == nil
	return err
}

func (d *directory) writeBootHistory(published bool) error {
	f := bootHistoryFile{Format: bootHistoryFormat, Boots: d.bootHistory.Boots, Published: published, CompleteFrom: d.bootHistory.CompleteFrom, Legacy: d.bootHistory.Legacy}
	return writeChecksummed(d.file(bootHistoryName), &f, compactJSON)
}

func (f *bootHistoryFile) formatAndChecksum() (format int, sum *string) { return f.Format, &f.Sum }

var errBootHistoryDamaged = errors.New("damaged: its checksum is wrong, or it names no start")

func decodeBootHistory(raw []byte) (bootHistoryFile, error) {
	var f bootHistoryFile
	if err := decodeChecksummed(raw, &f, bootHistoryFormat, errBootHistoryDamaged); err != nil {
		return bootHistoryFile{}, err
	}
	if len(f.Boots) == 0 {
		return bootHistoryFile{}, errBootHistoryDamaged
	}
	return f, nil
}

// lastBootName is a file in dragonboat's directory that records the last start that used the directory. It is written
// before the marker records that start. If the file names an older start than the marker does, the log alone was rolled
// back, which no peer could detect.
const lastBootName = "START"

func (d *directory) writeLastBoot(s peer.Boot) error {
	err := peer.ReplaceFile(filepath.Join(d.file(dragonboatDirName), lastBootName), fmt.Appendln(nil, s.Epoch, s.Incarnation))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return nil
}

// checkLastBoot returns an error if the log is older than the rest of the directory. current is the last start
// according to the marker.
func (d *directory) checkLastBoot(current peer.Boot) error {
	if d.identity.State == stateBootstrapping {
		return nil // nothing has been acknowledged, and the log will be recreated
	}
	name := filepath.Join(d.file(dragonboatDirName), lastBootName)
	raw, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // an older release wrote no such file, or the whole log is missing, which is reported elsewhere
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	var s peer.Boot
	if _, err := fmt.Sscanln(string(raw), &s.Epoch, &s.Incarnation); err != nil || !strings.HasSuffix(string(raw), "\n") {
		return fmt.Errorf("%w: %s is damaged. If nothing in %s was put back from a copy, delete that file", ErrDirectory, name, d.file(dragonboatDirName))
	}
	if s.Epoch > current.Epoch || s == current {
		return nil
	}
	return fmt.Errorf("%w: %s is of start %d, and the rest of %s of start %d: an older log was put back, which lacks what this replica "+
		"has promised since. Put back the latest one, or leave the id %d for good: replace it by a replica with a new id (ReplaceReplica)",
		ErrWiped, d.file(dragonboatDirName), s.Epoch, d.path, current.Epoch, d.identity.Replica)
}

// recordRejection writes a note that a peer rejected the directory as wiped or rolled back. The next start then fails
// immediately, even if no such peer is reachable. Safety does not depend on the note, since peers would reject the next
// start too.
func (d *directory) recordRejection(why error) error {
	if err := peer.ReplaceFile(d.file(rejectionName), []byte(why.Error()+"\n")); err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return nil
}

// checkNoStoredRejection returns an error if an earlier start left a note with recordRejection.
func (d *directory) checkNoStoredRejection() error {
	name := d.file(rejectionName)
	why, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return fmt.Errorf("%w: at an earlier start: %s. If only the address was wrong at which that peer was found, set it right and delete %s",
		ErrWiped, strings.TrimPrefix(strings.TrimSpace(string(why)), ErrWiped.Error()+": "), name)
}
