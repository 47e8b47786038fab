package invisible

import (
	"fmt"
	"strings"
	"unicode"
)

// Line returns at most limit characters of untrusted text, as valid UTF-8 that is safe in a status, a header
// and a terminal. Every character that does not print becomes a space.
func Line(text string, limit int) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, fmt.Sprintf("%.*s", limit, text))
}
