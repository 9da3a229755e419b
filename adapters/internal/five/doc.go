// Package five has what the adapters' tests need to run a scheduler on each of five replicas: skewed clocks, crashes and a
// record of the runs.
package five

// Replicas is how many there are. This package numbers them from 0, and locktest from 1.
const Replicas = 5
