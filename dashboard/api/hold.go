package api

// The protocol of a request to "hold", by which a client holds a lock through the
// dashboard. Each side sends one JSON object a line. An answer "held" to a ping means that
// the client held the lock at some moment after it sent that ping. Unless the client
// releases the lock, nobody else is granted it for a Lease from then on. The client counts
// the Lease by its own clock, from before it sent the ping, and must stop before it ends:
// after three quarters, since clocks have different rates. See
// docs/design/clients.md.

// HoldType is the Content-Type of the request and of its answer.
const HoldType = "application/x-ndjson"

// A HoldRequest is the first line of the client.
type HoldRequest struct {
	Name   string `json:"name"`
	By     string `json:"by"`               // who wants it: shown as its owner
	Lease  int64  `json:"leaseMs"`          // of each answer, in milliseconds
	Wait   int64  `json:"waitMs,omitempty"` // in the queue, at most; 0 for any time
	Try    bool   `json:"try,omitempty"`    // do not wait at all
	Shared bool   `json:"shared,omitempty"`
	// Permits and Limit are for a counted lock: so many of so many.
	Permits int `json:"permits,omitempty"`
	Limit   int `json:"limit,omitempty"`
}

// A HoldMessage is each further line of the client. If the body ends without a release,
// something went wrong, and the lock stays taken for a Lease.
type HoldMessage struct {
	Ping    uint64 `json:"ping,omitempty"` // 1, 2, 3, …, several in each Lease; silence for half of it ends the hold
	Release bool   `json:"release,omitempty"`
}

// A HoldAnswer is each line of the dashboard.
type HoldAnswer struct {
	State string `json:"state"`
	Ping  uint64 `json:"ping,omitempty"`  // the latest that was heard: waiting, held
	Token string `json:"token,omitempty"` // held
	Held  bool   `json:"held,omitempty"`  // refused: since others have it
	Again bool   `json:"again,omitempty"` // refused: another replica may do, or this one later
	Error string `json:"error,omitempty"` // refused, lost
}

// The states of a hold. The last three are final.
const (
	HoldWaiting  = "waiting"
	HoldHeld     = "held"
	HoldRefused  = "refused"
	HoldLost     = "lost"
	HoldReleased = "released"
)
