package resource

import (
	"regexp"
	"sync"
)

// pattern is a regular expression that is compiled on first use. Bounded repetitions take several
// MiB when compiled, and agents use few of them.
type pattern func() *regexp.Regexp

func newPattern(expression string) pattern {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// MatchString reports whether the text contains a match.
func (p pattern) MatchString(text string) bool { return p().MatchString(text) }
