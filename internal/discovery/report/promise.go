package report

import "time"

// A Promise tells a resuming process that the sender agrees to no founding by an answer from before the restart that
// lacks its address.
type Promise struct {
	Instance       string        `json:"instance"`                   // the process to which it is made
	Following      time.Duration `json:"following"`                  // for how long the sender has followed the cluster in its report without a break
	ListIsComplete bool          `json:"list_is_complete,omitempty"` // as far as the sender can tell
}
