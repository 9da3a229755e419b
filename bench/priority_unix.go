//go:build unix

package main

import (
	"os"

	"golang.org/x/sys/unix"
)

// lowerPriority gives all threads of a process group about a ninth of the usual weight in the CPU scheduler.
func lowerPriority(group int) error {
	const niceness = 10
	err := unix.Setpriority(unix.PRIO_PGRP, group, niceness)
	return os.NewSyscallError("setpriority", err)
}
