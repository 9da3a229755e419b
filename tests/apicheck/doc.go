// Package apicheck has the tests that compare the working tree with each release: the Go API, the
// names that the Python and Node clients export, and the commands, flags, exit codes, routes, JSON
// keys and metrics of the running programs.
//
//	go test -count=1 ./tests/apicheck
//
// They need the full git history, and keep the source of each release in the user's cache
// directory, where its build stays cached. To add a release, add its commit to releases.
//
// Additions pass. Any other difference fails unless testdata/COMMIT-api.txt, COMMIT-python.txt, COMMIT-node.txt or
// COMMIT-runtime.txt lists it; CHANGELOG.md then gives users the replacement.
package apicheck
