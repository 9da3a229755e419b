// Package grafanatest validates metrics/grafana.json against Grafana's published schema, and runs its queries on the
// Prometheus query engine. It is a separate module, so that no other module depends on either.
package grafanatest
