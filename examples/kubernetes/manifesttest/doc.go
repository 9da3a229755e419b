// Package manifesttest checks the manifests of examples/kubernetes against Kubernetes' types and against the example.
// Under `.ci/run kubernetes` it also runs them in a real Kubernetes. It is a module of its own, so that nobody else needs
// those types.
package manifesttest
