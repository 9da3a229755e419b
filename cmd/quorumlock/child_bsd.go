//go:build unix && !linux

package main

import "syscall"

// sysProcAttr returns the default attributes for the child process. Unlike on Linux, no parent-death signal is set.
func sysProcAttr() *syscall.SysProcAttr { return new(syscall.SysProcAttr) }
