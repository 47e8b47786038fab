// Package constraint compiles the constraints and affinities that test one attribute of a node or
// a device.
package constraint

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"

	"github.com/hashicorp/go-version"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Check is a compiled constraint on one attribute.
type Check struct {
	Attribute string
	// Text is the constraint as written: "kernel.version >= 6.1".
	Text string
	// Detail describes a failure in an explanation. It is precomputed, because every node may fail
	// the check.
	Detail string
	Match  func(value string, has bool) bool
}

// Compile compiles a constraint or an affinity. An error names the invalid field.
func Compile(attribute, operator, value string) (Check, error) {
	if operator == "" || operator == "==" {
		operator = "="
	}
	c := Check{Attribute: attribute, Text: strings.TrimSpace(attribute + " " + operator + " " + value)}
	c.Detail = "constraint " + c.Text
	if attribute == "" {
		return c, problem.New(problem.Invalid, "attribute", "an attribute is required")
	}
	compile, ok := operators[operator]
	if !ok {
		return c, problem.New(problem.Invalid, "operator", "unknown operator %q", operator)
	}
	var err error
	c.Match, err = compile(value)
	return c, err
}

type predicate = func(value string, has bool) bool

// operators maps each operator to a function that compiles its value. A node without the attribute
// satisfies only != and not_set.
var operators = map[string]func(want string) (predicate, error){
	"=": func(want string) (predicate, error) {
		return func(v string, has bool) bool { return has && v == want }, nil
	},
	"!=": func(want string) (predicate, error) {
		return func(v string, has bool) bool { return !has || v != want }, nil
	},
	">": func(want string) (predicate, error) {
		return compareOrdered(want, func(c int) bool { return c > 0 }), nil
	},
	">=": func(want string) (predicate, error) {
		return compareOrdered(want, func(c int) bool { return c >= 0 }), nil
	},
	"<": func(want string) (predicate, error) {
		return compareOrdered(want, func(c int) bool { return c < 0 }), nil
	},
	"<=": func(want string) (predicate, error) {
		return compareOrdered(want, func(c int) bool { return c <= 0 }), nil
	},
	"matches": func(want string) (predicate, error) {
		re, err := regexp.Compile(want)
		if err != nil {
			return nil, problem.New(problem.Invalid, "value", "invalid regular expression %q: %w", want, err)
		}
		return func(v string, has bool) bool { return has && re.MatchString(v) }, nil
	},
	"contains": func(want string) (predicate, error) {
		items := splitList(want)
		return func(v string, has bool) bool {
			have := itemSet(v)
			for _, i := range items {
				if !have[i] {
					return false
				}
			}
			return has
		}, nil
	},
	"any_of": func(want string) (predicate, error) {
		wanted := itemSet(want)
		return func(v string, has bool) bool {
			for _, i := range splitList(v) {
				if has && wanted[i] {
					return true
				}
			}
			return false
		}, nil
	},
	"is_set":  func(string) (predicate, error) { return func(_ string, has bool) bool { return has }, nil },
	"not_set": func(string) (predicate, error) { return func(_ string, has bool) bool { return !has }, nil },
	"version": func(want string) (predicate, error) {
		limits, err := version.NewConstraint(want)
		if err != nil {
			return nil, problem.New(problem.Invalid, "value", "invalid version constraint %q: expected a value such as \">= 6.1, < 7\"", want)
		}
		return func(v string, has bool) bool {
			parsed, err := version.NewVersion(v)
			return has && err == nil && limits.Check(parsed.Core())
		}, nil
	},
}

// compareOrdered returns a predicate that compares a value with want. Two numbers are compared
// numerically, unless want is a valid version and either number contains a dot. All other values
// are compared as versions if both parse as versions, and otherwise as text.
func compareOrdered(want string, ok func(int) bool) predicate {
	number, numberErr := strconv.ParseFloat(want, 64)
	wanted, versionErr := version.NewVersion(want)
	return func(v string, has bool) bool {
		if !has {
			return false
		}
		if n, err := strconv.ParseFloat(v, 64); err == nil && numberErr == nil {
			// 6.9 and 6.10 parse as numbers, but are meant as versions.
			if countDots(v) == 0 && countDots(want) == 0 || versionErr != nil {
				return ok(cmp.Compare(n, number))
			}
		}
		if parsed, err := version.NewVersion(v); err == nil && versionErr == nil {
			if wanted.Prerelease() == "" { // kernel 6.1.0-13-amd64 counts as 6.1
				parsed = parsed.Core()
			}
			return ok(parsed.Compare(wanted))
		}
		return ok(strings.Compare(v, want))
	}
}

func countDots(s string) int { return strings.Count(s, ".") }

// splitList splits a comma-separated list.
func splitList(list string) []string {
	parts := strings.Split(list, ",")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return parts
}

func itemSet(list string) map[string]bool {
	set := map[string]bool{}
	for _, i := range splitList(list) {
		set[i] = true
	}
	return set
}

// TopologyPrefix and a level form the attribute that names a node's domain in the network.
const TopologyPrefix = "topology."

// NodeAttribute looks up an attribute by the name that constraints use: node.id, node.name,
// node.pool, node.arch, meta.<key>, driver.<name> (the driver's version), driver.<name>.<key>, topology.<level>, or
// any attribute that the node reports.
func NodeAttribute(n *berthv1.Node, name string) (string, bool) {
	switch name {
	case "node.id":
		return n.GetId(), true
	case "node.name":
		return n.GetName(), true
	case "node.pool":
		return n.GetPool(), true
	case "node.arch":
		return n.GetArch(), true
	}
	if v, ok := n.GetAttributes()[name]; ok {
		return v, true
	}
	if key, ok := strings.CutPrefix(name, "meta."); ok {
		v, ok := n.GetMeta()[key]
		return v, ok
	}
	if level, ok := strings.CutPrefix(name, TopologyPrefix); ok {
		v := n.DomainAt(level)
		return v, v != ""
	}
	if rest, ok := strings.CutPrefix(name, "driver."); ok {
		return driverAttribute(n, rest)
	}
	return "", false
}

func driverAttribute(n *berthv1.Node, name string) (string, bool) {
	driver, key, keyed := strings.Cut(name, ".")
	for _, d := range n.GetDrivers() {
		if d.GetName() != driver {
			continue
		}
		if !keyed {
			return d.GetVersion(), true
		}
		v, ok := d.GetAttributes()[key]
		return v, ok
	}
	return "", false
}
