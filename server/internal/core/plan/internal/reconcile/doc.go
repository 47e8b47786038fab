// Package reconcile compares a job with its allocations and decides which to stop, update or
// replace, and which instances to place. It covers scaling, standby, rollouts, canaries, drains,
// live migration, rescheduling, stateful groups, gangs, arrays and dependencies between jobs.
//
// Reconcile is a pure function: it has no I/O, clock or randomness, and its result does not depend
// on the order of its input. Package plan calls it and places the resulting asks.
package reconcile
