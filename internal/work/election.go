package work

import (
	"strconv"
	"strings"
)

// An Election is what one process says about a singleton or a key. Times are Unix times in milliseconds, and 0 means none.
type Election struct {
	// PrefixLen is the length of the prefix in the name of a key, and 0 for a singleton.
	PrefixLen int `json:"prefix"`

	Failure

	Load       float64 `json:"load"` // units of Term.Progress in an hour
	ProgressAt int64   `json:"progress_at"`

	// AnsweredAt is when the process has last answered a Question about the key.
	AnsweredAt int64 `json:"answered_at"`
	// IsOnlyListed says that the process lists the key, but does not run it.
	IsOnlyListed bool `json:"only_listed"`
}

// These values of Failure.Problem say in the node's warning and on the dashboard why an election is failing. The manual quotes some.
const (
	FunctionFailed   = "its function has failed"
	WritesAreStale   = "its writes keep being rejected as stale"
	FunctionIsStuck  = "its function ignores that its term has ended"
	HandlerIsStuck   = "the handler of a request ignores that its term has ended"
	HealthCheckFails = "its health check fails"
)

// IsRetried reports whether a problem means that the function has returned, and is called again.
func IsRetried(problem string) bool { return problem == FunctionFailed || problem == WritesAreStale }

// A Failure is the part of an Election that is set while it fails.
type Failure struct {
	Problem  string `json:"problem"` // what fails, such as FunctionFailed
	Error    string `json:"error"`
	Since    int64  `json:"since"`
	FailedAt int64  `json:"failed_at"` // the time of Error
	Attempts int    `json:"attempts"`
	RetryAt  int64  `json:"retry_at"`
	// Deaths is set while a key waits because that many processes have died soon after they started it.
	Deaths int `json:"deaths"`
	// IsUnhealthy says that the process does not campaign, because its health check fails.
	IsUnhealthy bool `json:"unhealthy"`
}

// IsFailing reports whether there is a failure.
func (f *Failure) IsFailing() bool { return f.Problem != "" }

// Encode returns e as the value of a lock.
func (e Election) Encode() string { return encode(&e, &e.Error) }

// A Question asks the members of a spread to publish the Election of one key for a while. A key that works publishes nothing by
// itself.
type Question struct {
	KeyHash uint64 // from spread.Hash, since a key can be longer than a request
	// IsFree says that no member holds the key. So each member that lists it answers.
	IsFree bool
}

// Encode returns q as the reason of a request to yield.
func (q Question) Encode() string {
	return strconv.FormatUint(q.KeyHash, 16) + " " + strconv.FormatBool(q.IsFree)
}

// ParseQuestion is the reverse of Encode. ok is false for any other reason.
func ParseQuestion(reason string) (q Question, ok bool) {
	hash, isFree, _ := strings.Cut(reason, " ")
	keyHash, err := strconv.ParseUint(hash, 16, 64)
	return Question{KeyHash: keyHash, IsFree: isFree == "true"}, err == nil
}
