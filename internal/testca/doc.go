// Package testca is empty: its code is in internal/testing/testca. The tests of released modules import this
// path, so go mod tidy fails without it for a user who upgrades only the root module.
package testca
