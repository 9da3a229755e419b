// Package quota counts acquires against quotas: holds, waiters and a rate, by prefix, for a process or for
// each session.
//
// Package holder charges the calls of this process, and package server those of clients and hosted sessions.
package quota
