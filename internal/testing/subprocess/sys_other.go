//go:build !unix

package subprocess

import (
	"errors"
	"os/exec"
)

// CanPause reports whether this system supports Pause and Resume.
const CanPause = false

// Pause is not supported on this system.
func (p *Process) Pause() error { return errors.ErrUnsupported }

// Resume is not supported on this system.
func (p *Process) Resume() error { return errors.ErrUnsupported }

// NewGroup does nothing, since this system has no Unix process groups.
func NewGroup(*exec.Cmd) {}
