package api

// This file defines the protocol of the HTTP endpoint "hold", through which a client holds a lock. Each side sends one
// JSON object per line. The server responds to each ping. If the response has the State "held", the client held the
// lock at some moment after it sent that ping. Unless the client releases the lock, the lock is not granted to anyone
// else for one Lease from that moment. The client measures the Lease on its own clock, starting before it sent the
// ping, and must stop using the lock after three quarters of it, to allow for clock drift. See docs/design/clients.md.

// HoldType is the Content-Type of the request and of its response.
const HoldType = "application/x-ndjson"

// A HoldRequest is the first line that the client sends.
type HoldRequest struct {
	Name   string `json:"name"`
	By     string `json:"by"`               // the requester, shown as the lock's owner
	Lease  int64  `json:"leaseMs"`          // how long each "held" response is valid, in milliseconds
	Wait   int64  `json:"waitMs,omitempty"` // maximum wait for the lock, in milliseconds; 0 for no limit
	Try    bool   `json:"try,omitempty"`    // do not wait at all
	Shared bool   `json:"shared,omitempty"` // share the lock with other shared holders
	// Permits and Limit are for a counted lock (a semaphore): the client acquires Permits out of Limit permits.
	Permits int `json:"permits,omitempty"`
	Limit   int `json:"limit,omitempty"`
}

// A HoldMessage is each later line that the client sends. If the body ends without a release, the client is assumed to
// have failed, and the lock stays unavailable for one Lease.
type HoldMessage struct {
	Ping    uint64 `json:"ping,omitempty"` // 1, 2, 3, …, several per Lease; half a Lease without a ping ends the hold
	Release bool   `json:"release,omitempty"`
}

// A HoldAnswer is each line that the dashboard sends.
type HoldAnswer struct {
	State string `json:"state"`           // one of the states below
	Ping  uint64 `json:"ping,omitempty"`  // the latest ping received, in the states waiting and held
	Token string `json:"token,omitempty"` // the fencing token, in the state held
	Held  bool   `json:"held,omitempty"`  // in the state refused, whether the reason is that someone else holds the lock
	Again bool   `json:"again,omitempty"` // in the state refused, whether a retry may succeed, later or on another replica
	Error string `json:"error,omitempty"` // the cause, in the states refused and lost
	// MaxLease is set in the state refused if the cluster allows no Lease as long as the requested one. It is the longest
	// that the cluster allows, in milliseconds.
	MaxLease int64 `json:"maxLeaseMs,omitempty"`
}

// The states of a hold. The last three are final.
const (
	HoldWaiting  = "waiting"
	HoldHeld     = "held"
	HoldRefused  = "refused"
	HoldLost     = "lost"
	HoldReleased = "released"
)
