// Package tenant enforces the limits that a group of clients shares on one replica: its quotas, its rate of new
// clients, and the total of its holds, waits and sessions. Go clients count together with the sessions of the lock
// service, which serves clients in other languages.
package tenant
