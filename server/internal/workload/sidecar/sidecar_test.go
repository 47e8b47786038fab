package sidecar

import (
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzMatches(f *testing.F) {
	for _, seed := range [][2]string{{"", ""}, {"*", ""}, {"web-*", "web-1"}, {"a*a", "a"}, {"*a*b", "xbab"}, {"a.c", "abc"}, {"web", "web-1"}, {"**", "x"}} {
		f.Add(seed[0], seed[1])
	}
	f.Fuzz(func(t *testing.T, pattern, text string) {
		if !utf8.ValidString(pattern) || !utf8.ValidString(text) {
			return
		}
		parts := strings.Split(pattern, "*")
		for i, part := range parts {
			parts[i] = regexp.QuoteMeta(part)
		}
		if want := regexp.MustCompile(`(?s)^` + strings.Join(parts, ".*") + `$`).MatchString(text); matches(pattern, text) != want {
			t.Errorf("matches(%q, %q) = %t", pattern, text, !want)
		}
	})
}
