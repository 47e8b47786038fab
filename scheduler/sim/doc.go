// Package sim groups the scheduler's simulations: trace replays, what-if questions and the
// placement benchmark. Like the scheduler, they do no I/O. The caller opens files and supplies
// random numbers.
package sim
