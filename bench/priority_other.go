//go:build !unix

package main

import "errors"

func lowerPriority(int) error { return errors.ErrUnsupported }
