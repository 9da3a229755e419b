// Package minversions keeps requirements in go.mod that go mod tidy would remove. Nothing imports it, so no program links them.
//
// The Raft engine's go.mod files lead to versions of some modules from before a package moved into a module of its own. A
// workspace loads the whole module graph, finds that package in both modules, and fails with "ambiguous import". Requiring a
// version from after the move prevents that. .ci/dependencies checks each case.
package minversions
