// Package tests is the root of the module for tests that cannot sit beside their subject. A test belongs here if it
//
//   - needs a dependency that users should not inherit, such as a database driver, a browser driver or Kubernetes' types;
//   - uses several of the published modules, or an earlier release;
//   - tests a published module with a package of internal/testing. A user's go mod tidy loads a published module's own
//     tests, so each path that they import must exist in every later release.
//
// Each directory is one suite, and its package comment says what it needs. From the repository's root:
//
//	go test ./tests/...
//
// The module is not published and has no stable API.
package tests
