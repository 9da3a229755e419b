// Package scenarios has the tests that open nodes over the simulated log of internal/testing/simlog. They run in bubbles of
// testing/synctest, so timeouts are exact and take no real time. Their harness is internal/testing/simtest.
package scenarios
