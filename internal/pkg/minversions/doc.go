// Package minversions keeps requirements in go.mod that go mod tidy would remove. Nothing imports it, so no program
// links them.
//
// The Raft engine indirectly requires old versions of some modules. Each of those versions contains a package that was
// later split out into a module of its own. A workspace loads the whole module graph, finds that package in both
// modules, and fails with "ambiguous import". Requiring a version from after the split prevents that. .ci/dependencies
// checks each case.
package minversions
