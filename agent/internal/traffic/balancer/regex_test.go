package balancer

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

func randomRegex(r *rand.Rand, depth int) string {
	if depth == 0 {
		atoms := []string{"a", "B", "/", ".", "(?s:.)", `\.`, "[^a]", `\w`, `\b`, "$", "^", `\s`, "a1", "", "[[:upper:]/]"}
		return atoms[r.IntN(len(atoms))]
	}
	forms := []string{"%s%s", "(%s|%s)", "(%s)*%s", "(?:%s)+?%s", "(%s)?%s", "(%s){1,2}%s", "(?i:%s)%s"}
	return fmt.Sprintf(forms[r.IntN(len(forms))], randomRegex(r, depth-1), randomRegex(r, r.IntN(depth)))
}

func TestRegexPathsMatchAsInGo(t *testing.T) {
	t.Parallel()
	l, random, matches := newLab(t), rand.New(rand.NewPCG(1, 2)), 0
	l.routes(`{'redirect': {'scheme': 'https'}}`)
	l.start()
	for range suite.Size(1, 20) {
		var expressions, routes []string
		for i := range 30 {
			expressions = append(expressions, "/"+randomRegex(random, 1+i%3))
			routes = append(routes, fmt.Sprintf(`{'headers': {'N': '%d'}, 'path': %q, 'path_type': 'regex', 'redirect': {'scheme': 'https'}}`, i, expressions[i]))
		}
		l.applying(func() { l.routes("%s", strings.Join(routes, ",")) })
		for i, expression := range expressions {
			for _, path := range []string{"/", "/a", "/A", "/b", "/B", "/aa", "/a1", "/a/", "/a.B", "/Ba", "/a1a1", "/B/a"} {
				want := 404
				if regexp.MustCompile("^(?:" + expression + ")$").MatchString(path) {
					want, matches = 308, matches+1
				}
				if got := l.get(path, "N", fmt.Sprint(i)); got.status != want {
					t.Errorf("%s against %q: status %d, want %d", path, expression, got.status, want)
				}
			}
		}
	}
	if matches == 0 {
		t.Error("no expression matched")
	}
}
