package testenv

import "flag"

// WaitInParallel raises the default of -parallel, which is the number of processors, for a package whose parallel tests mostly
// wait. Call it in TestMain, before the flags are parsed.
func WaitInParallel() {
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
}
