//go:build !linux

package main

import (
	"os"
	"time"
)

func datasync(f *os.File) error { return f.Sync() }

func processorTime() (time.Duration, bool) { return 0, false }

func residentBytes() (float64, bool) { return 0, false }

func fileSystem(string) (name string, disk bool) { return "unknown", true }

func processorTimeOf(int) (time.Duration, bool) { return 0, false }

func openDescriptors() (float64, bool) { return 0, false }

func sleepUntil(due time.Time) { time.Sleep(time.Until(due)) }
