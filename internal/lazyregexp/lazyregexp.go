// Package lazyregexp compiles package-level regular expressions on first use. Every process of the berth binary
// initializes all of its packages, and uses few of their expressions.
package lazyregexp

import (
	"os"
	"regexp"
	"strings"
	"sync"
)

var inTest = len(os.Args) > 0 && strings.HasSuffix(os.Args[0], ".test")

// Regexp returns the compiled expression. It also has the common methods of [regexp.Regexp].
type Regexp func() *regexp.Regexp

// New returns an expression that panics on first use if it is invalid. In a test binary, New panics instead.
func New(expression string) Regexp {
	r := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
	if inTest {
		r()
	}
	return r
}

// MatchString calls [regexp.Regexp.MatchString].
func (r Regexp) MatchString(s string) bool { return r().MatchString(s) }

// Match calls [regexp.Regexp.Match].
func (r Regexp) Match(b []byte) bool { return r().Match(b) }

// String calls [regexp.Regexp.String].
func (r Regexp) String() string { return r().String() }

// FindString calls [regexp.Regexp.FindString].
func (r Regexp) FindString(s string) string { return r().FindString(s) }

// FindStringSubmatch calls [regexp.Regexp.FindStringSubmatch].
func (r Regexp) FindStringSubmatch(s string) []string { return r().FindStringSubmatch(s) }

// FindAllString calls [regexp.Regexp.FindAllString].
func (r Regexp) FindAllString(s string, n int) []string { return r().FindAllString(s, n) }

// FindAllStringSubmatch calls [regexp.Regexp.FindAllStringSubmatch].
func (r Regexp) FindAllStringSubmatch(s string, n int) [][]string {
	return r().FindAllStringSubmatch(s, n)
}

// ReplaceAllString calls [regexp.Regexp.ReplaceAllString].
func (r Regexp) ReplaceAllString(s, replacement string) string {
	return r().ReplaceAllString(s, replacement)
}

// ReplaceAllStringFunc calls [regexp.Regexp.ReplaceAllStringFunc].
func (r Regexp) ReplaceAllStringFunc(s string, replace func(string) string) string {
	return r().ReplaceAllStringFunc(s, replace)
}
