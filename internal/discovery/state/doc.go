// Package state has what an instance knows.
package state
