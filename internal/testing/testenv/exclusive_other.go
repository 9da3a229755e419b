//go:build !unix

package testenv

import "testing"

// lockCheckout does nothing here: use go test -p 1 to keep packages apart.
func lockCheckout(testing.TB) {}
