// Package dir manages the files of an instance, in Options.Dir or in a temporary directory.
//
// A [Directory] is locked for one process. It has the hosted replica in a subdirectory, and a record for the next
// process at the same address. The package proves that a record is genuine, and not a copy. Package discovery decides
// whether the recorded replica may be resumed.
package dir
