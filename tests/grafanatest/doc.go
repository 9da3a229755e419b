// Package grafanatest validates metrics/grafana.json against Grafana's published schema, and runs its queries and the
// rules of metrics/alerts.yaml on the Prometheus query engine.
package grafanatest
