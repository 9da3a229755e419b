// Package manifesttest checks the manifests of examples/kubernetes against Kubernetes' types and against the example.
// Under `.ci/run kubernetes` it also runs them in a real Kubernetes.
package manifesttest
