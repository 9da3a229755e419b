// Package httpfence carries fencing tokens over HTTP: from a holder's requests to
// the service that protects a resource.
//
// The client sends the token in a header: with [Set] for one request, or with [Transport] for every request whose
// context has a token. [Check] turns the service's rejection into an error that matches fencing.ErrStale. The service
// puts [Handler] in front of the protected handler.
//
// # What Handler does not guarantee
//
// Handler checks the token before the protected handler runs, so the check and the write are not atomic. Between them,
// this process or another may admit a newer token, and its holder may write. So Handler stops a holder that resumes
// long after it lost its lock, which is the usual case, but not a holder that loses its lock between the check and the
// write.
//
// Where that matters, take the token from [FromContext] and admit it again atomically with the write: with
// sqlfence.Fence.Admit inside the writing transaction, or with fencing.MemGuard.Do. An equal token is admitted any
// number of times, so the two checks do not conflict. [Refuse] reports an error of the second check as Handler does for
// the first.
//
// The header does not authenticate its sender. Anyone who can send a huge forged token can lock out the real holders.
// So authenticate before Handler, and derive the resource from what the request modifies, not from a name that the
// client supplies.
package httpfence
