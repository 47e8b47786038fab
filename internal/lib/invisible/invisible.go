// Package invisible finds the causes of syntax errors that an editor does not show: unusual spaces,
// zero-width characters and CR line ends. The readers of job specs, .env files and converted
// files use it to explain an error after their parsers have failed. Line removes such characters.
package invisible

import (
	"bytes"
	"fmt"
	"unicode"
)

var names = map[rune]string{
	'\u00a0': "no-break space", '\u202f': "narrow no-break space", '\u200b': "zero-width space",
	'\ufeff': "byte order mark", '\u00ad': "soft hyphen", '\r': "carriage return",
	'\u2018': "typographic quote", '\u2019': "typographic quote", '\u201c': "typographic quote", '\u201d': "typographic quote",
}

// Name describes a character that is invisible or looks like ASCII punctuation, as in
// "a no-break space (U+00A0)". It returns "" for any other character.
func Name(r rune) string {
	name := names[r]
	switch {
	case name != "":
	case r == ' ' || r == '\t' || r == '\n':
		return ""
	case unicode.In(r, unicode.Z):
		name = "non-ASCII space"
	case unicode.In(r, unicode.Cc, unicode.Cf):
		name = "non-printing character"
	default:
		return ""
	}
	return fmt.Sprintf("a %s (%U)", name, r)
}

// Find returns the name and the column, from 1, of the first such character in a line. The column
// is 0 if there is none.
func Find(line string) (name string, column int) {
	for _, r := range line {
		if column++; Name(r) != "" {
			return Name(r), column
		}
	}
	return "", 0
}

// EndsLinesWithCR reports whether text has several lines that are separated only by CR.
func EndsLinesWithCR(text []byte) bool {
	text = bytes.TrimRight(text, "\r\n")
	return bytes.IndexByte(text, '\r') >= 0 && bytes.IndexByte(text, '\n') < 0
}
