// Package times compares points in time, which the built-in max cannot.
package times

import "time"

// Later returns the later of two times, or a if they are equal.
func Later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
