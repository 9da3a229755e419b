// Package private keeps other users of a machine away from the library's files. It does nothing on systems without Unix
// permissions, where a file inherits those of its directory. See "Other users" in docs/design/storage.md.
package private
