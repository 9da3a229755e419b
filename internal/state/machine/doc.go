// Package machine puts a lock around the rules of package lockfsm, so that an engine can drive them and
// others can read them. It also translates the state and its causes into the values and errors of the API.
package machine
