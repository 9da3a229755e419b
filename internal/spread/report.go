package spread

import (
	"encoding/json"
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// LockSuffix follows the prefix in the name of the shared lock that every member of a spread holds.
const LockSuffix = "#spread"

// PrefixOf returns the prefix of the spread whose members hold the named lock. ok is false for any other lock.
func PrefixOf(name string) (prefix string, ok bool) {
	prefix, ok = strings.CutSuffix(name, LockSuffix)
	return prefix, ok && prefix != ""
}

// A State says which keys a member accepts. Members of different releases read each other's states, so the values must
// not change. A member whose state is unknown to the reader is given no keys.
type State string

// The states of a member.
const (
	Established State = "established" // it has been a member for a while, and accepts all keys
	New         State = "new"         // it accepts the keys of members that stop
	Restarted   State = "restarted"   // like New, but its former process has crashed, so it is the last choice
	NoList      State = "no_list"     // it has not read its list of keys yet
	NoWatch     State = "no_watch"    // its watch of the locks is refused
	Unhealthy   State = "unhealthy"   // its health check fails
	Failing     State = "failing"     // its keys have failed although keys work elsewhere, so it only tries one now and then
	Stopping    State = "stopping"    // it is giving its keys away
)

// Accepts reports whether a member in this state takes keys.
func (s State) Accepts() bool { return s == Established || s == New || s == Restarted }

// A Report is what a member publishes as the value of the shared lock. The names of keys are only for operators.
type Report struct {
	State State `json:"state"`
	// Keys is the length of the member's list.
	Keys int `json:"keys"`
	// Failing counts the keys whose function keeps failing on this member. FailingKeys names the first few.
	Failing     int      `json:"failing,omitempty"`
	FailingKeys []string `json:"failing_keys,omitempty"`
	// Leaderless counts the keys of the member's list that have had no leader for some seconds. LeaderlessKeys names the
	// first few.
	Leaderless     int      `json:"leaderless,omitempty"`
	LeaderlessKeys []string `json:"leaderless_keys,omitempty"`
	// ListFailing says that the member's last call for its list has failed, or hangs.
	ListFailing bool `json:"list_failing,omitempty"`
	// IsInCrashLoop says that a Restarted member follows several crashes in a row.
	IsInCrashLoop bool `json:"crash_loop,omitempty"`
	// IsCrowded says that the member's process runs far more than its share of the keys of all its spreads together.
	IsCrowded bool `json:"crowded,omitempty"`
	// Records counts the locks that the member's session holds for a [Record], and so not for a key.
	Records int `json:"records,omitempty"`
	// Load is nil only in the report of a release that knows no loads.
	Load *Load `json:"load,omitempty"`
}

// MaxNamedKeys is the most keys that a Report names in each of its lists.
const MaxNamedKeys = 5

// Encode returns the report as the value of a lock. It leaves out names of keys until the value fits.
func (r Report) Encode() string {
	for {
		text, _ := json.Marshal(r) // strings and numbers cannot fail
		switch {
		case len(text) <= wire.MaxValue:
			return string(text)
		case len(r.FailingKeys) > len(r.LeaderlessKeys):
			r.FailingKeys = r.FailingKeys[:len(r.FailingKeys)-1]
		default:
			r.LeaderlessKeys = r.LeaderlessKeys[:len(r.LeaderlessKeys)-1]
		}
	}
}

// ParseReport decodes the value of a holder of the shared lock. ok is false if the holder is not a member of a spread.
func ParseReport(value string) (r Report, ok bool) {
	if err := json.Unmarshal([]byte(value), &r); err != nil || r.State == "" {
		return Report{}, false
	}
	return r, true
}
