package scheduler

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// limit is a constraint between instances. It restricts the values of a node attribute that a new
// instance may use, based on where existing instances run. It also excludes nodes without the
// attribute.
type limit struct {
	attribute      string
	kind           limitKind
	max            int // for limitPerValue: instances per value
	scope          scope
	placementGroup GroupKey         // for samePlacementGroup
	others         []GroupKey       // for limitApart: the groups to avoid
	colocated      []colocatedGroup // for limitSame: the groups that must share a value, starting with this group
}

type limitKind uint8

const (
	// limitPerValue is distinct_property: a maximum number of instances per value.
	limitPerValue limitKind = iota
	// limitSame is same_property: all instances must have the same value as the first instance.
	limitSame
	// limitApart is apart_from: instances must not share a value with certain other groups.
	limitApart
)

// scope is the set of instances that a constraint counts.
type scope uint8

const (
	noScope scope = iota
	sameGroup
	sameJob
	samePlacementGroup // see placementGroupKey
)

// limitOperators maps constraint operators to kinds of limits.
var limitOperators = map[string]limitKind{"distinct_property": limitPerValue, "same_property": limitSame, "apart_from": limitApart}

// compileLimit compiles a constraint with one of limitOperators, or distinct_hosts in a placement
// group.
func (g *Group) compileLimit(c *berthv1.Constraint, among scope) error {
	attribute, operator, value := c.GetAttribute(), c.GetOperator(), c.GetValue()
	if operator == distinctHosts {
		attribute, operator, value = nodeIDAttribute, "distinct_property", ""
	}
	l, err := g.newLimit(attribute, operator, value, c.GetAmong(), among)
	g.limits = append(g.limits, l)
	g.onePerValue = g.onePerValue || l.kind == limitPerValue && l.max == 1
	return err
}

func (g *Group) newLimit(attribute, operator, value, placementGroup string, among scope) (limit, error) {
	l := limit{attribute: attribute, kind: limitOperators[operator], max: 1, scope: among}
	if placementGroup != "" {
		l.scope, l.placementGroup = samePlacementGroup, placementGroupKey(g.Key.Namespace, placementGroup)
	}
	switch {
	case l.kind == limitPerValue && value != "":
		n, err := strconv.Atoi(value)
		if err != nil || n < 1 {
			return l, problem.New(problem.Invalid, "value", "the number of instances per value must be a positive integer, got %q", value)
		}
		l.max = n
	case l.kind == limitApart:
		for _, name := range strings.Split(value, ",") {
			key := GroupKey{g.Key.Namespace, g.Key.Job, strings.TrimSpace(name)}
			if !slices.Contains(g.siblings, key) {
				return l, problem.New(problem.Invalid, "value", "%q is not a group of the job", key.Group)
			}
			if key != g.Key { // a job-level constraint names all groups, and each group avoids the others
				l.others = append(l.others, key)
			}
		}
	}
	return l, nil
}

// keys yields the groups whose instances the limit counts.
func (l *limit) keys(g *Group) iter.Seq[GroupKey] {
	return func(yield func(GroupKey) bool) {
		for i := 0; ; i++ {
			if key, more := l.key(g, i); !more || !yield(key) {
				return
			}
		}
	}
}

// key returns the i-th group whose instances the limit counts, or false if i is out of range.
func (l *limit) key(g *Group, i int) (GroupKey, bool) {
	from := g.siblings
	switch {
	case l.kind == limitApart:
		from = l.others
	case l.scope == samePlacementGroup:
		return l.placementGroup, i == 0
	case l.scope == sameGroup:
		return g.Key, i == 0
	}
	if i >= len(from) {
		return GroupKey{}, false
	}
	return from[i], true
}

// full reports whether the limit forbids another instance on nodes with a given value. count is
// the number of instances with that value, and all is the number with any value.
func (l *limit) full(count, all int32) bool {
	switch l.kind {
	case limitSame:
		return all > 0 && count == 0
	case limitApart:
		return count > 0
	}
	return int(count) >= l.max
}

// failure describes the limit as a failed check.
func (l *limit) failure() (check, detail string) {
	if l.scope == samePlacementGroup {
		return l.placementGroupFailure()
	}
	switch l.kind {
	case limitSame:
		return "same_property", l.attribute + " is unset or differs from that of the other instances"
	case limitApart:
		return "apart_from", l.attribute + " is unset or shared with a group named in apart_from"
	}
	return "distinct_property", l.attribute + " is unset or already has the maximum number of instances"
}

func (l *limit) placementGroupFailure() (check, detail string) {
	group := "placement group " + l.placementGroup.Group
	switch {
	case l.kind == limitSame:
		return "same_property", l.attribute + " is unset or differs from that of " + group
	case l.attribute == nodeIDAttribute:
		return distinctHosts, "node already has an instance of " + group
	}
	return "distinct_property", l.attribute + " is unset or already has the maximum number of instances of " + group
}
