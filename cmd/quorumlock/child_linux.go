package main

import "syscall"

// sysProcAttr returns attributes that make the kernel kill the child process when this process dies.
func sysProcAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
