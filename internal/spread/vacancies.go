package spread

import (
	"cmp"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

// vacancies holds the keys of one member's list that no member holds.
type vacancies struct {
	list     *List     // of the last plan
	listedAt time.Time // when that list was requested

	freeSince KeyMap[time.Time]
	// released has the keys that another member has released, although it accepts keys. They may have left the list. So they
	// count as free only by a list that was requested afterwards.
	released KeyMap[release]
	// outsideSince has the keys whose lock something outside the spread holds.
	outsideSince KeyMap[time.Time]
}

type release struct {
	by        sessions.ID
	at        time.Time
	heldSince time.Time // of the lock
}

func (v *vacancies) free(key string, now time.Time) {
	v.outsideSince.Delete(key)
	v.released.Delete(key)
	if v.list.Has(key) {
		v.freeSince.Set(key, now)
	}
}

func (v *vacancies) release(key string, r release) {
	v.freeSince.Delete(key)
	// A list that is under way may have a key that the last one lacks. The bound is for a member that never gets a list.
	if len(v.released) < MaxKeys || v.list.Has(key) {
		v.released.Set(key, r)
	}
}

func (v *vacancies) occupy(key string, isMember bool, now time.Time) {
	v.freeSince.Delete(key)
	v.released.Delete(key)
	if isMember {
		v.outsideSince.Delete(key)
	} else if v.list.Has(key) {
		v.outsideSince.Set(key, cmp.Or(v.outsideSince[key], now))
	}
}

// freeLastReleases is for a member that no longer accepts keys. It may have released them just before it said so.
func (v *vacancies) freeLastReleases(member sessions.ID, now time.Time) {
	for key, r := range v.released {
		if r.by == member && now.Sub(r.at) < releasePatience {
			v.free(key, now)
		}
	}
}

// confirmList frees the keys that were released before the list was requested.
func (v *vacancies) confirmList(listedAt, now time.Time) {
	v.listedAt = listedAt
	for key, r := range v.released {
		if r.at.Before(listedAt) {
			v.free(key, now)
		}
	}
}
