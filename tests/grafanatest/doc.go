// Package grafanatest validates metrics/grafana.json against Grafana's published schema, and runs its queries on the
// Prometheus query engine.
package grafanatest
