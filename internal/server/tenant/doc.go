// Package tenant enforces the limits that a set of clients, a tenant, shares on one replica: its quotas, its rate of new
// clients, and the total of its holds, waits and sessions. The same limits cover the tenant's Go clients and its clients
// in other languages, which connect through the HTTP and gRPC lock service.
package tenant
