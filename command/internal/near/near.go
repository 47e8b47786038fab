// Package near suggests corrections for mistyped commands, flags and configuration keys.
package near

import "github.com/hbollon/go-edlib"

// maxLength is the maximum length of a word for which a correction is suggested.
const maxLength = 64

// Word returns the candidate closest to typed, or "" if none is close. A candidate is close if its
// edit distance is at most a third of its length (but at least 1), and at most 3.
func Word(typed string, candidates []string) string {
	if len(typed) > maxLength {
		return ""
	}
	best, bestDistance := "", 4
	for _, c := range candidates {
		d := edlib.OSADamerauLevenshteinDistance(typed, c)
		if d < bestDistance && d <= max(1, len(c)/3) {
			best, bestDistance = c, d
		}
	}
	return best
}
