// Package osdisk is the operating system's file system, with a fast way to rename a file on Linux. A buffered log renames
// its watermark for each record.
package osdisk

// A Renamer is an open directory that can rename its files. It saves the stat call of os.Rename and the lookups of two whole
// paths, which cost a replica about a tenth of its throughput.
type Renamer interface {
	// Rename takes two base names.
	Rename(from, to string) error
}
