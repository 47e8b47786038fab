package haproxy

import (
	"fmt"
	"maps"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Routes and policies are maps of PCRE patterns, in which the first match wins. A key has one line for each part
// of a request. No pattern for a part matches a newline, and no pattern contains white space.

const (
	anyLine = `[^\n]*`
	// needsHeaders is the result of a route map for a key that must be looked up again with the request's headers.
	needsHeaders = "headers"
	// maxEntry limits a line of a map. HAProxy splits longer ones, whatever its buffer size.
	maxEntry = defaultBufferSize - bufferReserve
)

// CheckConditions returns an error if replicas could not load the conditions of some valid routes. field names the routes.
func CheckConditions(field string, routes []*berthv1.Route) error {
	for i, route := range routes {
		for _, entry := range new(renderer).routeEntries(route, slotName("http65535", 9999)) {
			if len(entry) > maxEntry {
				return problem.New(problem.Invalid, fmt.Sprintf("%s[%d]", field, i), "the route's conditions need %d bytes; the limit is %d", len(entry), maxEntry).
					WithRemedy("shorten its headers or its regular expression")
			}
		}
	}
	return nil
}

// routeEntries returns the map entries of a route. The key is the host, the path and optionally the headers.
func (r *renderer) routeEntries(route *berthv1.Route, slot string) []string {
	pattern := "^" + hostPattern(route.GetHost()) + `\n` + r.pathPattern(route) + `\n`
	if len(route.GetHeaders()) == 0 {
		return []string{pattern + " " + slot}
	}
	var headers strings.Builder
	for _, name := range slices.Sorted(maps.Keys(route.GetHeaders())) {
		fmt.Fprintf(&headers, `(?=(?s:.*)\n%s\r\n)`, literal(strings.ToLower(name)+": "+route.GetHeaders()[name]))
	}
	return []string{pattern + `\z ` + needsHeaders, pattern + headers.String() + " " + slot}
}

// hostPattern ignores case, final dots and a port.
func hostPattern(host string) string {
	if host == "" {
		return anyLine
	}
	name, wildcard := strings.CutPrefix(host, "*")
	pattern := "(?i:" + literal(name) + `)\.*(?::` + anyLine + ")?"
	if wildcard {
		return `[^\n:]*` + pattern
	}
	return pattern
}

func (r *renderer) pathPattern(route *berthv1.Route) string {
	switch {
	case route.GetPathType() == resource.PathExact:
		return literal(route.GetPath())
	case route.GetPathType() == resource.PathRegex:
		re, err := resource.ParsePathRegex(route.GetPath())
		if r.fail(err); err != nil {
			return ""
		}
		return pcre(re)
	case pathPrefix(route) == "":
		return anyLine
	}
	return prefixPattern(route.GetPath())
}

// prefixPattern matches the paths that start with whole segments.
func prefixPattern(prefix string) string {
	return literal(strings.TrimSuffix(prefix, "/")) + "(?:/" + anyLine + ")?"
}

// literal returns the pattern that matches only text.
func literal(text string) string {
	var b strings.Builder
	for _, c := range []byte(regexp.QuoteMeta(text)) {
		if ' ' < c && c < unicode.MaxASCII {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}

// fixedPatterns translates the operators that have no operand.
var fixedPatterns = map[syntax.Op]string{
	syntax.OpNoMatch: "(?!)", syntax.OpAnyChar: `[^\n]`, syntax.OpAnyCharNotNL: `[^\n]`, syntax.OpWordBoundary: `\b`, syntax.OpNoWordBoundary: `\B`,
	syntax.OpBeginLine: `(?<=\n)`, syntax.OpBeginText: `(?<=\n)`, syntax.OpEndLine: `(?=\n)`, syntax.OpEndText: `(?=\n)`,
}

// pcre translates an RE2 expression to a pattern for one line of a key.
func pcre(re *syntax.Regexp) string {
	var parts []string
	for _, sub := range re.Sub {
		parts = append(parts, pcre(sub))
	}
	group := "(?:" + strings.Join(parts, "|") + ")"
	if len(parts) == 1 && len(re.Sub[0].Sub) == 0 && strings.HasPrefix(parts[0], "[") {
		group = parts[0] // unlike a class, a group needs stack for each repetition
	}
	switch re.Op {
	case syntax.OpLiteral:
		if slices.Contains(re.Rune, '\n') {
			return fixedPatterns[syntax.OpNoMatch]
		} else if re.Flags&syntax.FoldCase != 0 {
			return "(?i:" + literal(string(re.Rune)) + ")"
		}
		return literal(string(re.Rune))
	case syntax.OpCharClass:
		return classPattern(re.Rune)
	case syntax.OpConcat, syntax.OpCapture:
		return strings.Join(parts, "")
	case syntax.OpAlternate:
		return group
	case syntax.OpStar:
		return group + "*"
	case syntax.OpPlus:
		return group + "+"
	case syntax.OpQuest:
		return group + "?"
	case syntax.OpRepeat:
		if re.Max < 0 {
			return fmt.Sprintf("%s{%d,}", group, re.Min)
		}
		return fmt.Sprintf("%s{%d,%d}", group, re.Min, re.Max)
	default:
		return fixedPatterns[re.Op]
	}
}

// classPattern translates pairs of bounds, and keeps the bytes that a path can have.
func classPattern(bounds []rune) string {
	var ranges strings.Builder
	for pair := range slices.Chunk(bounds, 2) {
		if low, high := max(pair[0], ' '), min(pair[1], unicode.MaxLatin1); low <= high {
			fmt.Fprintf(&ranges, `\x%02x-\x%02x`, low, high)
		}
	}
	if ranges.Len() == 0 {
		return fixedPatterns[syntax.OpNoMatch]
	}
	return "[" + ranges.String() + "]"
}
