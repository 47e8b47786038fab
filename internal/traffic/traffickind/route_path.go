package traffickind

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The values of Route.path_type other than the default.
const (
	PathExact = "exact"
	PathRegex = "regex"
)

var (
	regexText      = resource.Pattern(`^[ -~]{1,512}$`)
	groupReference = resource.Pattern(`\$[0-9]`)
)

// MatchesPrefix reports whether a route's path is a prefix.
func MatchesPrefix(r *berthv1.Route) bool {
	return r.GetPathType() != PathExact && r.GetPathType() != PathRegex
}

// ParsePathRegex parses the path of a route with the path_type "regex".
func ParsePathRegex(text string) (*syntax.Regexp, error) {
	const maxInstructions = 1500 // fits in a compiled PCRE pattern
	if !regexText.MatchString(text) {
		return nil, errors.New("a regular expression has 1 to 512 printable ASCII characters")
	}
	re, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(re.Simplify())
	if err != nil || len(program.Inst) > maxInstructions {
		return nil, fmt.Errorf("regular expression %.80q has too many repetitions", text)
	}
	if prefix, _ := program.Prefix(); prefix != "" && prefix[0] != '/' {
		return nil, fmt.Errorf("regular expression %.80q matches no path, because paths start with a slash", text)
	}
	return re, nil
}

func validateRoutePath(at string, r *berthv1.Route) error {
	if r.GetPath() == "" && !MatchesPrefix(r) {
		return resource.Invalid(at+"path_type", "path_type has no effect without path").WithRemedy("set path")
	}
	if r.GetPathType() != PathRegex {
		return checkPath(at+"path", r.GetPath())
	}
	if _, err := ParsePathRegex(r.GetPath()); err != nil {
		return resource.Invalid(at+"path", "%w", err).WithRemedy(`use RE2 syntax for the whole path, such as "/users/[0-9]+" or ".*[.]png"`)
	}
	for _, to := range [][2]string{{"redirect.path", r.GetRedirect().GetPath()}, {"rewrite.path", r.GetRewrite().GetPath()}} {
		if groupReference.MatchString(to[1]) {
			return resource.Invalid(at+to[0], "path %.80q cannot refer to a group of the regular expression", to[1]).
				WithRemedy(`to keep the rest of a path, match its prefix without path_type; write a literal "$" as "%%24"`)
		}
	}
	return nil
}

// matchesPath reports whether a valid route matches a request's path.
func matchesPath(r *berthv1.Route, path string) bool {
	switch r.GetPathType() {
	case PathExact:
		return r.GetPath() == path
	case PathRegex:
		matched, _ := regexp.MatchString("^(?:"+r.GetPath()+")$", path)
		return matched
	}
	return strings.HasPrefix(pathPrefix(path), pathPrefix(r.GetPath()))
}

// coversPaths reports whether route a is known to match every path that route b matches.
func coversPaths(a, b *berthv1.Route) bool {
	switch b.GetPathType() {
	case PathExact:
		return matchesPath(a, b.GetPath())
	case PathRegex:
		if re, err := regexp.Compile(b.GetPath()); err == nil && MatchesPrefix(a) {
			prefix, _ := re.LiteralPrefix()
			return pathPrefix(a.GetPath()) == "/" || strings.HasPrefix(prefix, pathPrefix(a.GetPath()))
		}
		return a.GetPathType() == PathRegex && a.GetPath() == b.GetPath()
	}
	return MatchesPrefix(a) && matchesPath(a, b.GetPath())
}

// redirectsToSamePath reports whether a route's redirect leaves some path unchanged.
func redirectsToSamePath(r *berthv1.Route) bool {
	to := r.GetRedirect().GetPath()
	if MatchesPrefix(r) {
		return to == "" || pathPrefix(to) == pathPrefix(r.GetPath())
	}
	return to == "" || matchesPath(r, to)
}
