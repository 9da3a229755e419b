// Package quota enforces quotas on acquires. A quota limits the holds, the waiters and the acquire rate for a name
// prefix, either per process or per session.
//
// It has two users. The session manager charges this process's own acquires against the quotas. The server charges
// those of remote clients and of the lock service, which serves clients in other languages.
package quota
