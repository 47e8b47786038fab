package apply

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/hbollon/go-edlib"

	"github.com/berthd/berth/client"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	sched "github.com/berthd/berth/scheduler"
)

// nodeNames are the pools, attributes and conditions that a policy expects nodes to have. The
// servers accept any, because agents define them and may join later.
type nodeNames struct {
	pool                   string
	attributes, conditions []string
}

func builtinConditions() []string {
	return append(berthv1.BuiltinConditions(), berthv1.ConditionNodeSilent)
}

func namesIn(c *Change) (names nodeNames) {
	switch spec := c.spec.(type) {
	case *berthv1.NodePoolPolicy:
		names.pool = c.Name
	case *berthv1.RebalancePolicy:
		names.pool = spec.GetPool()
	case *berthv1.Remediation:
		names.pool = spec.GetPool()
		for _, constraint := range spec.GetConstraints() {
			if constraint.GetOperator() != "not_set" {
				names.attributes = append(names.attributes, constraint.GetAttribute())
			}
		}
		for _, rule := range spec.GetRules() {
			names.conditions = append(names.conditions, rule.GetConditions()...)
		}
		names.conditions = slices.DeleteFunc(names.conditions, func(name string) bool { return slices.Contains(builtinConditions(), name) })
	}
	if names.pool == sched.AllPools {
		names.pool = ""
	}
	return names
}

func (x *nodeNames) empty() bool { return x.pool == "" && len(x.attributes)+len(x.conditions) == 0 }

// remove removes the names that a node has.
func (x *nodeNames) remove(n *berthv1.Node) {
	if x.pool == cmp.Or(n.GetPool(), "default") {
		x.pool = ""
	}
	x.conditions = slices.DeleteFunc(x.conditions, func(name string) bool { return n.Condition(name) != nil })
	x.attributes = slices.DeleteFunc(x.attributes, func(name string) bool {
		failed, _ := sched.FailedConstraint(n, []*berthv1.Constraint{{Attribute: name, Operator: "is_set"}})
		return failed == ""
	})
}

// warnings returns a warning for each name that no node has. It returns none if the nodes cannot
// be listed.
func (x *nodeNames) warnings(nodes iter.Seq2[*berthv1.Node, error]) (warnings []string) {
	if x.empty() {
		return nil
	}
	pools := map[string]bool{}
	for n, err := range nodes {
		if err != nil {
			return nil
		}
		if x.remove(n); x.empty() {
			return nil
		}
		pools[cmp.Or(n.GetPool(), "default")] = true
	}
	if x.pool != "" {
		warnings = append(warnings, fmt.Sprintf("no node is in the pool %q, so the policy has no effect until one joins; %s",
			x.pool, cmp.Or(didYouMean(x.pool, slices.Sorted(maps.Keys(pools))), "berth node list shows the pools")))
	}
	for _, name := range x.attributes {
		warnings = append(warnings, fmt.Sprintf("no node has the attribute %q; a constraint on it selects every node with !=, and otherwise none", name))
	}
	for _, name := range x.conditions {
		warnings = append(warnings, fmt.Sprintf("the condition %q is not built in, and no node reports it; %s",
			name, cmp.Or(didYouMean(name, builtinConditions()), "it matches only if an agent's configuration defines it")))
	}
	return warnings
}

// didYouMean returns a hint at the first candidate within two edits of word, or "".
func didYouMean(word string, candidates []string) string {
	for _, candidate := range candidates {
		if edlib.OSADamerauLevenshteinDistance(word, candidate) <= min(2, len(word)/3) {
			return fmt.Sprintf("did you mean %q?", candidate)
		}
	}
	return ""
}

// warn returns the warnings about a valid change.
func (h resources) warn(ctx context.Context, c *Change) []string {
	names := namesIn(c)
	return names.warnings(client.Pages(func(token string) ([]*berthv1.Node, string, error) {
		r, err := h.Nodes.ListNodes(ctx, &berthv1.ListNodesRequest{PageToken: token})
		return r.GetNodes(), r.GetNextPageToken(), err
	}))
}
