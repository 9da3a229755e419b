package spread

import "encoding/json"

// A Record says how many processes have died soon after they started a key. While that number is not zero, the key's holder
// also holds the shared lock PREFIX+KEY+LockSuffix, with the record as its value. So members that join later learn it too.
// No valid key has that name. Members of different releases read each other's records, so fields may only be added.
type Record struct {
	Deaths int `json:"deaths"`
	// IsRunning is false while the holder waits before it starts the key. The key is not to blame for a death in that time.
	IsRunning bool `json:"running,omitempty"`
	// IsStarting is true for StartPeriod after such a wait. The other keys are not to blame for a death in that time.
	IsStarting bool `json:"starting,omitempty"`
}

// Encode returns the record as the value of a lock.
func (r Record) Encode() string {
	text, _ := json.Marshal(r) // numbers cannot fail
	return string(text)
}

// ParseRecord decodes the value of a lock whose name ends with LockSuffix. ok is false if the value is no record.
func ParseRecord(value string) (r Record, ok bool) {
	r.Deaths = -1
	if err := json.Unmarshal([]byte(value), &r); err != nil || r.Deaths < 0 {
		return Record{}, false
	}
	return r, true
}
