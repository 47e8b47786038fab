package layering

import (
	"fmt"
	"slices"
	"strings"
)

// pkg holds the properties of a package that the rules check.
type pkg struct {
	path    string // inside the module; "" is its root
	name    string
	doc     string   // synopsis of the package comment
	imports []string // in pattern notation: "server/internal/core/api", "std:os", "lib:..."
}

// notation converts an import path to the rules' pattern notation.
func notation(module, path string) string {
	if rest, ok := strings.CutPrefix(path, module+"/"); ok {
		return rest
	}
	if first, _, _ := strings.Cut(path, "/"); strings.Contains(first, ".") {
		return "lib:" + path
	}
	return "std:" + path
}

// covers reports whether path is pattern or one of its subpackages.
func covers(pattern, path string) bool {
	switch pattern {
	case "module":
		return !strings.HasPrefix(path, "lib:") && !strings.HasPrefix(path, "std:")
	case "lib:":
		return strings.HasPrefix(path, "lib:")
	}
	rest, ok := strings.CutPrefix(path, pattern)
	return ok && (rest == "" || rest[0] == '/')
}

func anyCovers(patterns []string, path string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return covers(p, path) })
}

// applies reports whether the rule restricts the imports of path.
func (r rule) applies(path string) bool {
	return (r.from == nil || anyCovers(r.from, path)) && !anyCovers(r.but, path)
}

// forbids reports whether the rule forbids from to import path. The rule must apply to from.
func (r rule) forbids(from, path string) bool {
	itself := slices.ContainsFunc(r.from, func(f string) bool { return covers(f, from) && covers(f, path) })
	return anyCovers(r.forbid, path) && !anyCovers(r.except, path) && !itself
}

// violations checks imports against the rules. An import chain that several rules forbid is
// reported once, with the first rule's reason.
func violations(pkgs []pkg, rules []rule) []string {
	byPath := map[string]pkg{}
	for _, p := range pkgs {
		byPath[p.path] = p
	}
	var found []string
	reported := map[string]bool{}
	for _, r := range rules {
		for _, p := range pkgs {
			if !r.applies(p.path) {
				continue
			}
			for _, chain := range forbidden(byPath, r, []string{p.path}, map[string]bool{}) {
				chainText := strings.Join(chain, " -> ")
				if !reported[chainText] {
					reported[chainText] = true
					found = append(found, chainText+": "+r.why)
				}
			}
		}
	}
	slices.Sort(found)
	return found
}

// forbidden extends chain transitively, and returns the chains that end in an import that r
// forbids for the chain's first package.
func forbidden(byPath map[string]pkg, r rule, chain []string, seen map[string]bool) [][]string {
	var found [][]string
	for _, next := range byPath[chain[len(chain)-1]].imports {
		longer := append(slices.Clone(chain), next)
		_, inside := byPath[next]
		switch {
		case seen[next]:
		case !inside && len(chain) > 1: // not direct
		case r.forbids(chain[0], next):
			seen[next] = true
			found = append(found, longer)
		case inside && !r.applies(next) && !anyCovers(r.except, next):
			// Packages that the rule applies to are checked separately, and its exceptions have
			// their own rules.
			seen[next] = true
			found = append(found, forbidden(byPath, r, longer, seen)...)
		}
	}
	return found
}

// hygieneViolations checks package names and package comments.
func hygieneViolations(pkgs []pkg) []string {
	var found []string
	for _, p := range pkgs {
		if p.path == "" {
			found = append(found, "there are Go files in the repository's root: move them into a package")
			continue
		}
		if p.doc == "" {
			found = append(found, p.path+": no package comment: describe its responsibility")
		}
		for _, name := range append(strings.Split(p.path, "/"), p.name) {
			if slices.Contains(vagueNames, name) {
				found = append(found, fmt.Sprintf("%s: the name %q is vague: name the package after its purpose", p.path, name))
				break
			}
		}
	}
	return found
}
