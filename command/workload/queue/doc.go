// Package queue implements the commands that inspect scheduling: `berth queue`, `explain`, `eval`, `reservation`
// and `scheduler`.
package queue
