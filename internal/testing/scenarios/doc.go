// Package scenarios has the tests of whole nodes over the simulated log of internal/testing/simlog. They run in bubbles of
// testing/synctest, so timeouts are exact and take no real time. Their harness is internal/testing/simtest. A test whose
// subject is one package belongs in that package.
package scenarios
