// Package browsertest tests the dashboard in a real browser. It is a separate module, so that users of the library do
// not depend on the browser driver.
package browsertest
