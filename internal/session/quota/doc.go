// Package quota enforces quotas on acquires. A quota limits the holds, the waiters and the acquire rate for a name
// prefix, either per process or per session.
//
// Package session accounts for the calls of this process, and package server for those of remote clients and of the
// lock service, which serves clients in other languages.
package quota
