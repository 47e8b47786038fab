package haproxy

import (
	"fmt"
	"maps"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"

	"github.com/berthd/berth/internal/traffic/traffickind"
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
	// maxHeadersPattern leaves room in an entry for any host, and any path that is not a regular expression.
	maxHeadersPattern = maxEntry - 2<<10
)

// CheckConditions returns an error if replicas could not load the conditions of some valid routes. field names the routes.
func CheckConditions(field string, routes []*berthv1.Route) error {
	for i, route := range routes {
		for _, entry := range new(renderer).routeEntries(route, slotName("http65535", 9999)) {
			if len(entry) > maxEntry {
				return problem.New(problem.Invalid, fmt.Sprintf("%s[%d]", field, i), "the route's conditions need %d bytes; the limit is %d", len(entry), maxEntry).
					WithRemedy("shorten its regular expression")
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
	headers, _ := headersPattern(route)
	return []string{pattern + `\z ` + needsHeaders, pattern + headers + " " + slot}
}

// headersPattern returns the pattern for a route's headers. If they are too long for a map, it matches a mark
// instead: a line that markHeaders adds to the key of a request with those headers. No header has that form.
func headersPattern(route *berthv1.Route) (pattern, mark string) {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(route.GetHeaders())) {
		b.WriteString(keyLinePattern(strings.ToLower(name) + ": " + route.GetHeaders()[name]))
	}
	if b.Len() > maxHeadersPattern {
		mark = "headers_" + digest(b.String())
		return keyLinePattern(mark), mark
	}
	return b.String(), ""
}

func keyLinePattern(line string) string { return `(?=(?s:.*)\n` + literal(line) + `\r\n)` }

// markHeaders renders the rules that match the headers for which a map has no room. Changing them needs a reload.
func (r *renderer) markHeaders(routes []*berthv1.Route) {
	marked := map[string]bool{}
	for _, route := range routes {
		_, mark := headersPattern(route)
		if mark == "" || marked[mark] {
			continue
		}
		marked[mark] = true
		var acls []string
		for i, name := range slices.Sorted(maps.Keys(route.GetHeaders())) {
			acls = append(acls, fmt.Sprint(mark, "_", i))
			r.line("acl %s req.fhdr(%s) -m bin %s", acls[i], r.name(name), r.pattern(route.GetHeaders()[name]))
		}
		r.line(`http-request set-var-fmt(txn.key) %%[var(txn.key)]%s\r\n if { var(txn.key) -m found } %s`, mark, strings.Join(acls, " "))
	}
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
	case route.GetPathType() == traffickind.PathExact:
		return literal(route.GetPath())
	case route.GetPathType() == traffickind.PathRegex:
		re, err := traffickind.ParsePathRegex(route.GetPath())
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
