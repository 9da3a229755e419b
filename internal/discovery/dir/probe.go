package dir

// Only tests use this file. It is not a test file, because the tests of package discovery need it.

// KeepAtClose makes Close leave a temporary directory behind, as a killed process does. Call it from the goroutine
// that calls Close.
func (d *Directory) KeepAtClose() { d.keepsFiles = true }

// Path returns the directory's path, also after Close.
func (d *Directory) Path() string { return d.path }

// Break makes every later write to the open file fail.
func (f *RecordFile) Break() error { return f.file.Close() }

// NextStamp returns the path of the stamp that the next write creates in dir.
func (f *RecordFile) NextStamp(dir string) string {
	_, next := stampPaths(dir, f.stamp)
	return next
}
