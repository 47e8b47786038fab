// Package virtual tests a cluster in virtual time: real servers and agents with the mock driver
// run in one testing/synctest bubble, with a network, disks and hosts that can fail. Hours pass in
// seconds while a checker verifies invariants. It contains only tests.
package virtual
