// Package once holds the code that the scheduler adapters share: finding the ticks (planned times) that are due,
// claiming each for one replica, electing a leader, and keeping runs from overlapping. It depends on no scheduler.
package once
