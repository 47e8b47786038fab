package convert

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// scalingPolicy converts the Nomad Autoscaler's checks to targets of the scaling block b.
func (s *nomadScope) scalingPolicy(b *block, scaling *node) {
	if s.str(scaling.get("enabled")) == "false" {
		s.omit(Info, b, scaling.peek("policy"), "the policy is disabled")
		return
	}
	if s.jobType != "service" {
		return
	}
	policy := scaling.block("policy")
	for _, check := range policy.blocks("check") {
		s.scalingCheck(b, check)
	}
	if len(b.children) == 0 {
		policy.all(scalarNode, "cooldown", "evaluation_interval") // the notes on the checks cover them
		return
	}
	b.set("stabilization", policy.get("cooldown"))
	policy.get("evaluation_interval")
	s.remark(Info, b, policy, "Berth's leader scales the group, so no autoscaler job is needed; it decides every few seconds with a tolerance of 10%%, and the cooldown delays only scaling down")
}

var (
	allocatedQuery = regexp.MustCompile(`^avg_(cpu|memory)-allocated$`)
	// perInstanceQuery matches a total that is divided by the number of instances.
	perInstanceQuery = regexp.MustCompile(`(?s)^(.*?)\s*/\s*(?:scalar|sum)\(nomad_nomad_job_summary_running(?:\{[^}]*\})?\)$`)
	averageQuery     = regexp.MustCompile(`(?s)^(?:scalar\(\s*avg(\(.*\))\s*\)|avg(\(.*\)))$`)
)

func (s *nomadScope) scalingCheck(scaling *block, n *node) {
	strategy := n.block("strategy")
	target, ok := s.number(strategy.get("target"))
	if !ok || strategy.label != "target-value" || target < 0.01 {
		s.drop(scaling, n, "only the strategy target-value has an equivalent; write a target that holds the metric at a value (docs/workloads/autoscaling.md)")
		return
	}
	query, b := strings.TrimSpace(s.str(n.get("query"))), &block{kind: "target"}
	switch source := cmp.Or(s.str(n.get("source")), "nomad-apm"); {
	case source == "nomad-apm" && allocatedQuery.MatchString(query) && target >= 1 && target <= 1000:
		b.label = submatch(allocatedQuery, query)
		b.setExpr("percent", strconv.Itoa(int(math.Round(target))))
	case source == "prometheus" && totalQuery(query) != "":
		b.label = "prometheus"
		b.setText("query", totalQuery(query))
		b.setExpr("per_instance", strconv.FormatFloat(target, 'f', -1, 64))
	default:
		s.drop(scaling, n, "a target needs the mean use of the requested CPU or memory, or a Prometheus query for the total load without Nomad's metrics (docs/workloads/autoscaling.md)")
		return
	}
	if slices.ContainsFunc(scaling.children, func(other *block) bool { return other.label == b.label }) {
		s.drop(scaling, n, "a group has only one %s target", b.label)
		return
	}
	scaling.children = append(scaling.children, b)
	if b.label == "prometheus" {
		s.remark(Step, b, n, `the query now returns the total, which assumes that a mean was over one series per instance; apply metrics_source "default" { url = "URL" } with the address of the autoscaler's Prometheus`)
	}
}

// totalQuery returns the query for the total load, given one for the load per instance, or "".
func totalQuery(query string) string {
	total := submatch(perInstanceQuery, query)
	if m := averageQuery.FindStringSubmatch(query); total == "" && m != nil && isEnclosed(m[1]+m[2]) {
		total = "sum" + m[1] + m[2]
	}
	if strings.Contains(total, "nomad_") || strings.Contains(total, "${") {
		return ""
	}
	return total
}

// isEnclosed reports whether the parenthesis that starts text is closed only at its end.
func isEnclosed(text string) bool {
	depth := 0
	for i, r := range text {
		switch r {
		case '(':
			depth++
		case ')':
			depth--
		}
		if depth == 0 {
			return i == len(text)-1
		}
	}
	return false
}
