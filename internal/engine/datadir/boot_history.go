package datadir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// bootHistoryName is separate from the manifest, whose fields older releases verify by a checksum during an upgrade.
const bootHistoryName = "lives.json"

const bootHistoryFormat = 1

// A bootHistoryFile lists the boots of a directory. Peers compare these lists to detect a directory that was copied or
// rolled back. The file is written before the manifest records a new boot.
type bootHistoryFile struct {
	Format       int         `json:"format"`
	Boots        []peer.Boot `json:"starts"`           // oldest first
	Published    bool        `json:"shown"`            // the latest boot is published
	CompleteFrom uint64      `json:"from"`             // from this epoch on, Boots lists every published boot
	Legacy       bool        `json:"former,omitempty"` // earlier boots are missing because an older release never recorded them
	Sum          string      `json:"sum"`              // see checksummedFile
}

// recordBoot assigns this boot its epoch and random incarnation, and makes both durable.
//
// readBootHistory leaves out the previous boot if this directory shows it as unpublished. That keeps the list short,
// and it also exposes a copy. Suppose that this directory was copied during that boot, and the original published the
// boot afterward. The peers have then recorded a boot that is missing from the history of the copy.
func (d *Dir) recordBoot() error {
	past, err := d.readBootHistory()
	if err != nil {
		return err
	}
	boot := peer.Boot{Epoch: d.identity.Epoch + 1, Incarnation: rand.Uint64()}
	d.bootHistory = past.Next(boot)
	if d.identity.State == stateBootstrapped {
		if err := d.writeLogStamp(boot); err != nil {
			return err
		}
	}
	// On the first boot the history is left to MarkBootPublished, since a directory without a manifest must be
	// empty.
	if d.identity.Epoch > 0 {
		if err := d.writeBootHistory(false /* published */); err != nil {
			return err
		}
	}
	d.identity.Epoch, d.identity.Incarnation = boot.Epoch, boot.Incarnation
	return d.save()
}

// readBootHistory returns the boots that peers may have seen, up to the one that the manifest records.
func (d *Dir) readBootHistory() (peer.BootHistory, error) {
	if d.identity.Epoch == 0 {
		return peer.BootHistory{}, nil
	}
	current := d.identity.boot()
	raw, found, err := readOptional(d.file(bootHistoryName))
	if !found {
		return peer.LegacyHistory(current), err
	}
	f, err := decodeBootHistory(raw)
	if err != nil {
		return peer.BootHistory{}, d.damageError(fmt.Errorf("%s: %w", d.file(bootHistoryName), err))
	}
	latest := f.Boots[len(f.Boots)-1]
	switch {
	case latest == current && f.Published:
	case latest == current, latest.Epoch == current.Epoch+1 && !f.Published: // the second case is an interrupted boot
		f.Boots = f.Boots[:len(f.Boots)-1]
	case latest.Epoch > current.Epoch: // continuing would reuse an epoch
		return peer.BootHistory{}, d.damageError(fmt.Errorf("%s was written at boot %d, but %s at boot %d: %[1]s was restored from an older copy",
			d.file(manifestName), current.Epoch, d.file(bootHistoryName), latest.Epoch))
	default: // a release that does not write this file ran in between
		return peer.LegacyHistory(current), nil
	}
	if err := d.checkLogStamp(current); err != nil {
		return peer.BootHistory{}, err
	}
	return peer.BootHistory{Boots: f.Boots, CompleteFrom: f.CompleteFrom, Legacy: f.Legacy}, nil
}

// MarkBootPublished durably publishes this boot. It must be called before any peer can learn of it.
// If ctx ends while an earlier write is in progress, the error matches writelock.ErrBusy.
func (d *Dir) MarkBootPublished(ctx context.Context) error {
	if d.bootPublished.Load() {
		return nil
	}
	if err := d.writeMu.LockContext(ctx); err != nil {
		return err
	}
	defer d.writeMu.Unlock()
	if d.bootPublished.Load() { // by the write that this call has waited for
		return nil
	}
	err := d.writeBootHistory(true /* published */)
	d.bootPublished.Store(err == nil)
	return err
}

func (d *Dir) writeBootHistory(published bool) error {
	f := bootHistoryFile{Format: bootHistoryFormat, Boots: d.bootHistory.Boots, Published: published, CompleteFrom: d.bootHistory.CompleteFrom, Legacy: d.bootHistory.Legacy}
	return d.writeChecksummed(d.file(bootHistoryName), &f, json.Marshal)
}

func (f *bootHistoryFile) formatAndChecksum() (format int, sum *string) { return f.Format, &f.Sum }

var errBootHistoryDamaged = errors.New("damaged: its checksum is wrong, or it lists no boot")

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

// logStampName is a file in dragonboat's directory that stamps the Raft log with the last boot that used it. It is
// written before the manifest records that boot. If it names an older boot than the manifest does, the log
// alone was rolled back, which no peer could detect.
const logStampName = "START"

func (d *Dir) writeLogStamp(boot peer.Boot) error {
	return dirError(d.replaceFile(filepath.Join(d.EngineDir(), logStampName), fmt.Appendln(nil, boot.Epoch, boot.Incarnation)))
}

// checkLogStamp returns ErrWiped, which covers any loss of acknowledged state, if the log is older than the rest of the
// directory. current is the last boot according to the manifest.
func (d *Dir) checkLogStamp(current peer.Boot) error {
	if d.identity.State == stateBootstrapping {
		return nil // nothing has been acknowledged, and the log will be recreated
	}
	name := filepath.Join(d.EngineDir(), logStampName)
	raw, found, err := readOptional(name)
	if !found {
		return err // an older release wrote no such file, or the whole log is missing, which is reported elsewhere
	}
	var stamp peer.Boot
	if _, err := fmt.Sscanln(string(raw), &stamp.Epoch, &stamp.Incarnation); err != nil || !strings.HasSuffix(string(raw), "\n") {
		return fmt.Errorf("%w: %s is damaged. If nothing in %s was restored from a copy, delete that file", errs.ErrDirectory, name, d.EngineDir())
	}
	if stamp.Epoch > current.Epoch || stamp == current {
		return nil
	}
	return fmt.Errorf("%w: %s was written at boot %d, but the rest of %s at boot %d: the log was restored from an older copy, and lacks what this replica "+
		"has acknowledged since. Restore the latest log, or retire replica id %d permanently and replace it with a new id (ReplaceReplica)",
		errs.ErrWiped, d.EngineDir(), stamp.Epoch, d.path, current.Epoch, d.identity.Replica)
}

// RecordRejection writes a note that a peer rejected the directory as wiped or rolled back. The next boot then fails
// immediately, even if no such peer is reachable. Safety does not depend on the note, since peers would reject the next
// boot too.
func (d *Dir) RecordRejection(why error) error {
	return dirError(d.replaceFile(d.file(rejectionName), []byte(why.Error()+"\n")))
}

// checkNotRejectedByPeers returns an error if an earlier boot left a note with RecordRejection.
func (d *Dir) checkNotRejectedByPeers() error {
	name := d.file(rejectionName)
	why, found, err := readOptional(name)
	if !found {
		return err
	}
	return fmt.Errorf("%w: at an earlier boot: %s. If that peer was contacted only because of a wrong address, correct the address and delete %s",
		errs.ErrWiped, strings.TrimPrefix(strings.TrimSpace(string(why)), errs.ErrWiped.Error()+": "), name)
}
