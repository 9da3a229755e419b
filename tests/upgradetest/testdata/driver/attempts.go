package main

// The API since afb84e41. Earlier releases are built without this file.

import "github.com/quorumlock/quorumlock/election"

func init() { maxAttempts = election.MaxAttempts }
