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

// bootHistoryName is a file of its own, since a version before it judges the marker by a sum
// over all that it holds, and must be able to read it as long as an upgrade goes on.
const bootHistoryName = "lives.json"

const bootHistoryFormat = 1

// A bootHistoryFile names the starts of a directory, by which its copies are told from it. It
// is written before the marker that counts a start.
type bootHistoryFile struct {
	Format          int          `json:"format"`
	Boots           []peer.Start `json:"starts"` // the last one is the latest
	Exposed         bool         `json:"shown"`  // a peer may know of the latest
	CompleteFrom    uint64       `json:"from"`
	OlderUnrecorded bool         `json:"former,omitempty"`
	Sum             string       `json:"sum"` // CRC-32C of the above
}

// beginIncarnation numbers this start and draws its random id, and makes both durable.
//
// A start of which no peer can know leaves the list when the next one begins: it would
// only make it longer, and a copy that was taken of it must not have it in common with
// what became of this directory.
func (d *directory) beginIncarnation() error {
	past, err := d.readBootHistory()
	if err != nil {
		return err
	}
	start := peer.Start{Epoch: d.marker.Epoch + 1, Incarnation: rand.Uint64()}
	d.bootHistory = past.Next(start)
	if d.marker.State == stateBootstrapped {
		if err := d.stampEngine(start); err != nil {
			return err
		}
	}
	if d.marker.Epoch > 0 { // else the marker comes first: without one there may be nothing here
		if err := d.writeBootHistory(false); err != nil {
			return err
		}
	}
	d.marker.Epoch, d.marker.Incarnation = start.Epoch, start.Incarnation
	return d.save()
}

// readBootHistory returns the starts that peers may have seen, of which the marker counts the
// last one.
func (d *directory) readBootHistory() (peer.Lineage, error) {
	if d.marker.Epoch == 0 {
		return peer.Lineage{}, nil
	}
	current := peer.Start{Epoch: d.marker.Epoch, Incarnation: d.marker.Incarnation}
	raw, err := os.ReadFile(d.file(bootHistoryName))
	if errors.Is(err, fs.ErrNotExist) {
		return peer.Unwritten(current), nil
	}
	if err != nil {
		return peer.Lineage{}, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	f, err := decodeBootHistory(raw)
	if err != nil {
		return peer.Lineage{}, d.damageError(fmt.Errorf("%s: %w", d.file(bootHistoryName), err))
	}
	latest := f.Boots[len(f.Boots)-1]
	switch {
	case latest == current && f.Exposed:
	case latest == current, latest.Epoch == current.Epoch+1 && !f.Exposed: // the latter was cut short
		f.Boots = f.Boots[:len(f.Boots)-1]
	case latest.Epoch > current.Epoch: // to go on would use an epoch twice
		return peer.Lineage{}, d.damageError(fmt.Errorf("%s is of start %d, and %s of start %d: an older file was put back",
			d.file(markerName), current.Epoch, d.file(bootHistoryName), latest.Epoch))
	default: // a version that does not know of this file was run in between
		return peer.Unwritten(current), nil
	}
	if err := d.checkEngineStamp(current); err != nil {
		return peer.Lineage{}, err
	}
	return peer.Lineage{Starts: f.Boots, From: f.CompleteFrom, Former: f.OlderUnrecorded}, nil
}

// markExposed makes durable that peers may know of this start, before they can.
func (d *directory) markExposed() error {
	d.exposeMu.Lock()
	defer d.exposeMu.Unlock()
	if d.exposed {
		return nil
	}
	err := d.writeBootHistory(true)
	d.exposed = err == nil
	return err
}

func (d *directory) writeBootHistory(exposed bool) error {
	f := bootHistoryFile{Format: bootHistoryFormat, Boots: d.bootHistory.Starts, Exposed: exposed, CompleteFrom: d.bootHistory.From, OlderUnrecorded: d.bootHistory.Former}
	return writeChecksummed(d.file(bootHistoryName), &f, compactJSON)
}

func (f *bootHistoryFile) header() (format int, sum *string) { return f.Format, &f.Sum }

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

// stampName is a file among the engine's that says in which start they were used last. It is
// written before the marker counts that start, so an older one than the marker's was put back
// with the log, and the rest of the directory was not. No peer could tell.
const stampName = "START"

func (d *directory) stampEngine(s peer.Start) error {
	err := peer.ReplaceFile(filepath.Join(d.file(engineName), stampName), fmt.Appendln(nil, s.Epoch, s.Incarnation))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return nil
}

// checkEngineStamp refuses a log that is older than the rest of the directory, whose last start is counted.
func (d *directory) checkEngineStamp(current peer.Start) error {
	if d.marker.State == stateBootstrapping {
		return nil // it has promised nothing, and its log begins anew
	}
	name := filepath.Join(d.file(engineName), stampName)
	raw, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // of a version that wrote none; or all is gone, which the engine says
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	var s peer.Start
	if _, err := fmt.Sscanln(string(raw), &s.Epoch, &s.Incarnation); err != nil || !strings.HasSuffix(string(raw), "\n") {
		return fmt.Errorf("%w: %s is damaged. If nothing in %s was put back from a copy, delete that file", ErrDirectory, name, d.file(engineName))
	}
	if s.Epoch > current.Epoch || s == current {
		return nil
	}
	return fmt.Errorf("%w: %s is of start %d, and the rest of %s of start %d: an older log was put back, which lacks what this replica "+
		"has promised since. Put back the latest one, or leave the id %d for good: replace it by a replica with a new id (ReplaceReplica)",
		ErrWiped, d.file(engineName), s.Epoch, d.path, current.Epoch, d.marker.Replica)
}

// recordRejection writes that a peer refused the directory as wiped or as an old copy. To
// start it again would show no more than that, and only when such a peer can be reached.
// Nothing depends on the note: peers refuse the next start as they did this one.
func (d *directory) recordRejection(why error) error {
	if err := peer.ReplaceFile(d.file(rejectionName), []byte(why.Error()+"\n")); err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return nil
}

func (d *directory) checkNotRejected() error {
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
