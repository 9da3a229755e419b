//go:build !linux

package testenv

import "testing"

// MemoryDir is t.TempDir on this system.
func MemoryDir(t testing.TB) string { return t.TempDir() }
