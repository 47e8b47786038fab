// Package replay places the pods of a recorded trace one at a time and reports GPU allocation and
// fragmentation. Policy "berth" uses the servers' scheduler. The others reproduce the published
// curves of the FGD paper (USENIX ATC '23) exactly.
//
// The package does no I/O, and takes random numbers from its caller.
package replay
