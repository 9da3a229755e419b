// Package tenant enforces the limits that a group of clients shares on one replica: its quotas, its rate of new clients, and
// the total of its holds, waits and sessions. Links and lock-service sessions count together.
package tenant
