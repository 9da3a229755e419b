package replica

import (
	"fmt"
	"math"
	"sync/atomic"
)

// This file limits the log to what its volume can hold, and warns if the volume is too small. The log's room is the free
// space plus the size of its segments, less the space for the next snapshots. See docs/design/storage.md, "Small volumes".
const (
	// roomToLimitRatio is the room that the log needs, as a multiple of the bytes between two snapshots. A leader may
	// keep four times those bytes for a follower, and the files may be twice as large as their entries.
	roomToLimitRatio = 16
	// minRoom is the least room in which the smallest segments leave a margin for bursts.
	minRoom = 8_000_000
	// minRoomToSnapshotRatio is the least room as a multiple of the snapshots' size. With less, a replica would spend
	// most of its writes on snapshots.
	minRoomToSnapshotRatio = 4
	// volumeCheckTimeouts is the number of election timeouts between two measurements while the log hardly grows.
	// Other programs may fill the volume meanwhile.
	volumeCheckTimeouts = 10
)

// A volume is what the replica knows about the file system of its directory. Only compactLoop changes it.
type volume struct {
	dir     string
	warning atomic.Pointer[string] // nil while there is enough space

	measured bool // false if the file system does not report its space
	free     int64
	room     int64
}

// measureVolume updates r.volume. If the measurement fails, the previous one stays in force.
func (r *Replica) measureVolume() {
	log := r.transport.logStore
	space, known := log.FitToVolume()
	if !known {
		return
	}
	var snapshots int64
	for _, s := range r.shards {
		newest, _ := log.GetSnapshot(s.id, r.id)
		snapshots += int64(newest.FileSize)
	}
	r.volume.measured = true
	r.volume.free = space.Free
	r.volume.room = space.Free + space.Segments - snapshots // a snapshot is deleted only after the next is written
	r.updateSpaceWarning(max(minRoom, minRoomToSnapshotRatio*snapshots))
}

// updateSpaceWarning raises, refreshes or clears the warning, and logs when it begins and ends.
func (r *Replica) updateSpaceWarning(neededRoom int64) {
	v := &r.volume
	warned := v.warning.Load() != nil
	threshold := neededRoom
	if warned { // the room varies a little with each compaction, which must not repeat the message
		threshold += neededRoom / 2
	}
	if v.room >= threshold {
		if warned {
			v.warning.Store(nil)
			r.logger.Info("the data directory has enough space again", "dir", v.dir)
		}
		return
	}
	const megabyte = 1e6
	risk := fmt.Sprintf("only %.1f MB of free space, and this replica stops if that runs out", float64(v.free)/megabyte)
	advice := fmt.Sprintf("enlarge the volume or free space on it, by %.0f MB or more, or put Options.Dir (without it, TMPDIR) on a larger volume",
		math.Ceil(float64(2*neededRoom-v.room)/megabyte))
	v.warning.Store(new(fmt.Sprintf("the data directory %s has %s: %s", v.dir, risk, advice)))
	if !warned {
		r.logger.Warn("the data directory is short of space", "dir", v.dir, "risk", risk, "next_step", advice)
	}
}

func (v *volume) warnings() []string {
	if warning := v.warning.Load(); warning != nil {
		return []string{*warning}
	}
	return nil
}

// byteLimit returns the bytes between two snapshots that the volume allows each of so many groups. snapshot is the size
// of the group's last snapshot. It returns false if the volume sets no limit.
func (v *volume) byteLimit(groups int, snapshot int64) (limit int64, ok bool) {
	if !v.measured || v.free <= snapshot { // a snapshot that does not fit would only stop the replica sooner
		return 0, false
	}
	share := max(v.room, minRoom) / int64(groups)
	return max(share, minRoomToSnapshotRatio*snapshot) / roomToLimitRatio, true
}
