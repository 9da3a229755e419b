// Package apicheck has the tests that compare the working tree with the manual of the last release. They build and run
// its Go programs. They also compare what it shows of the Go API, of the names that the Python and Node clients export,
// and of the commands, flags, exit codes, routes, JSON keys and metrics of the running programs.
//
//	go test -count=1 ./tests/apicheck
//
// They need the full git history, and keep the source of that release in the user's cache
// directory, where its build stays cached. After a release, change lastRelease.
//
// Additions pass, and so do changes to a name that the manual does not show. Any other difference fails unless
// testdata/api.txt, python.txt, node.txt or runtime.txt lists it;
// CHANGELOG.md then gives users the replacement.
package apicheck
