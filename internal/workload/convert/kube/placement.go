package kube

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// selects reports whether a label selector matches labels. An empty selector matches all, and an
// absent one none.
func (c *kube) selects(selector *translate.Node, labels map[string]string) bool {
	matches := selector != nil
	for _, label := range selector.Entries("matchLabels") {
		value, ok := labels[label.Name]
		matches = matches && ok && value == label.Text()
	}
	for _, e := range selector.Blocks("matchExpressions") {
		value, ok := labels[e.Get("key").Text()]
		listed := slices.Contains(e.Texts("values"), value) && ok
		result, valid := map[string]bool{"In": listed, "NotIn": !listed, "Exists": ok, "DoesNotExist": !ok}[e.Get("operator").Text()]
		if matches = matches && result; !valid {
			c.fail(e, "the operator must be In, NotIn, Exists or DoesNotExist")
		}
	}
	for _, field := range selector.Items() {
		if !field.Used { // ignoring it would select too much
			c.fail(field, "a selector has only the object matchLabels and the list matchExpressions")
		}
	}
	return matches
}

// selected returns the workloads whose pods a label selector matches.
func (c *kubeNamespace) selected(selector *translate.Node) (found []*workload) {
	c.selects(selector, nil) // marks it even without workloads
	for _, w := range c.workloads {
		if selector != nil && c.spend(selector, 0) && c.selects(selector, w.labels) {
			found = append(found, w)
		}
	}
	return found
}

// nodeLabels holds the attributes that correspond to well-known labels of nodes.
var nodeLabels = map[string]string{
	"kubernetes.io/hostname": "node.name", "metadata.name": "node.name",
	"kubernetes.io/os": "kernel.name", "beta.kubernetes.io/os": "kernel.name",
	"kubernetes.io/arch": "node.arch", "beta.kubernetes.io/arch": "node.arch",
	"topology.kubernetes.io/region": "node.region",
}

// nodeAttribute returns the attribute for a label of nodes.
func (c *kube) nodeAttribute(b *translate.Block, n *translate.Node, label string) string {
	if attribute := nodeLabels[label]; attribute != "" {
		return attribute
	}
	key := translate.ValidName(strings.TrimPrefix(strings.TrimPrefix(label, "topology.kubernetes.io/"), "failure-domain.beta.kubernetes.io/"), translate.MaxName)
	c.Once(translate.Step, b, n, "for the node label %.100s, start the agents with -meta %s=VALUE", label, key)
	return "meta." + key
}

func (c *kubeNamespace) placement(w *workload) {
	compare := func(n *translate.Node, label string) {
		b := w.group.Add("constraint", "")
		b.SetText("attribute", c.nodeAttribute(b, n, label))
		if b.SetText("value", n.Text()); n.Text() == "" {
			b.SetText("operator", "is_set")
		}
	}
	for _, n := range w.pod.Entries("nodeSelector") {
		compare(n, n.Name)
	}
	if n := w.pod.Get("nodeName"); n.Text() != "" {
		compare(n, "metadata.name")
	}
	c.nodeAffinity(w, w.pod.Block("affinity").Block("nodeAffinity"))
	c.podAntiAffinity(w, w.pod.Block("affinity").Block("podAntiAffinity"))
	for _, n := range w.pod.Blocks("topologySpreadConstraints") {
		if !c.selects(n.Block("labelSelector"), w.labels) {
			c.Drop(w.group, n, "a group can be spread only against its own instances")
			continue
		}
		c.spread(w, n, 50)
		if n.Get("maxSkew"); n.Get("whenUnsatisfiable").Text() == "DoNotSchedule" {
			c.Note(w.group, n, "spreading is a preference, so the skew can exceed maxSkew")
		}
	}
	for _, n := range w.pod.Blocks("tolerations") {
		b := w.group.Add("toleration", "")
		b.Copy(n, "key", "value")
		if n.Get("effect"); n.Get("operator").Text() == "Exists" { // Berth's taints have one effect
			b.SetText("operator", "exists")
		}
	}
}

const (
	requiredTerms  = "requiredDuringSchedulingIgnoredDuringExecution"
	preferredTerms = "preferredDuringSchedulingIgnoredDuringExecution"
)

func (c *kubeNamespace) nodeAffinity(w *workload, n *translate.Node) {
	required := n.Block(requiredTerms)
	if terms := required.Blocks("nodeSelectorTerms"); len(terms) > 1 {
		c.Drop(w.group, required, "constraints cannot be alternatives, so the group can run on any node")
	} else if len(terms) == 1 {
		for _, e := range terms[0].Blocks("matchExpressions", "matchFields") {
			c.nodeExpression(w.group.Add("constraint", ""), e)
		}
	}
	for _, term := range n.Blocks(preferredTerms) {
		weight := c.integer(term.Get("weight"), 1)
		for _, e := range term.Block("preference").Blocks("matchExpressions", "matchFields") {
			b := w.group.Add("affinity", "")
			c.nodeExpression(b, e)
			b.SetInt("weight", weight)
		}
	}
}

// nodeExpression converts a requirement on a node's labels into a constraint or an affinity.
func (c *kubeNamespace) nodeExpression(b *translate.Block, n *translate.Node) {
	b.SetText("attribute", c.nodeAttribute(b, n, n.Get("key").Text()))
	values := n.Texts("values")
	operator := map[string]string{"In": "any_of", "NotIn": "!=", "Exists": "is_set", "DoesNotExist": "not_set", "Gt": ">", "Lt": "<"}[n.Get("operator").Text()]
	if operator == "" {
		c.fail(n, "the operator must be In, NotIn, Exists, DoesNotExist, Gt or Lt")
	}
	if operator == "!=" && len(values) > 1 {
		c.Note(b, n, "only the first value is excluded; repeat the block for the others")
		values = values[:1]
	}
	b.SetText("operator", operator)
	b.SetText("value", strings.Join(values, ","))
}

// podAntiAffinity converts the terms that keep a workload's own pods apart.
func (c *kubeNamespace) podAntiAffinity(w *workload, n *translate.Node) {
	for _, weighted := range n.Blocks(requiredTerms, preferredTerms) {
		term := cmp.Or(weighted.Block("podAffinityTerm"), weighted)
		if namespaces := term.Peek("namespaces"); len(namespaces.Items()) == 1 && namespaces.Children[0].Text() == c.name {
			namespaces.Ignore()
		}
		matched := c.selected(term.Block("labelSelector"))
		switch {
		case !slices.Contains(matched, w):
			c.Drop(w.group, weighted, "to keep jobs apart, add a distinct_hosts constraint with the same among to each")
			continue
		case len(matched) > 1:
			c.Note(w.group, weighted, "the group avoids only its own instances, not those of the other selected workloads")
		}
		if term != weighted {
			c.spread(w, term, c.integer(weighted.Get("weight"), 50))
			continue
		}
		b := w.group.Add("constraint", "")
		b.SetText("attribute", c.nodeAttribute(b, term, term.Get("topologyKey").Text()))
		b.SetText("operator", "distinct_property")
	}
}

func (c *kubeNamespace) spread(w *workload, term *translate.Node, weight int) {
	b := &translate.Block{Kind: "spread"}
	b.SetText("attribute", c.nodeAttribute(w.group, term, term.Get("topologyKey").Text()))
	b.SetInt("weight", weight)
	if w.kind != "DaemonSet" && !slices.ContainsFunc(w.group.Children, func(old *translate.Block) bool {
		return old.Kind == "spread" && old.Expr("attribute") == b.Expr("attribute")
	}) {
		w.group.Children = append(w.group.Children, b)
	}
}

func (c *kubeNamespace) autoscaler(o *object) {
	ref := o.spec.Block("scaleTargetRef")
	kind, name := ref.Get("kind").Text(), ref.Get("name").Text()
	ref.Get("apiVersion")
	i := slices.IndexFunc(c.workloads, func(w *workload) bool { return w.kind == kind && w.name == name && !w.finite && w.group.Has("count") })
	if i < 0 || c.workloads[i].group.Section("scaling").Has("max") {
		c.Drop(c.File, o.root, "its target is not in the input, or has another autoscaler")
		return
	}
	w := c.workloads[i]
	b := w.group.Section("scaling")
	w.group.Unset("count")
	w.replicas = c.integer(o.spec.Get("maxReplicas"), 0)
	b.SetInt("min", c.integer(o.spec.Get("minReplicas"), 1))
	b.SetInt("max", w.replicas)
	w.group.SetExpr("count", b.Expr("min"))
	metrics := o.spec.Blocks("metrics")
	if len(metrics) == 0 {
		b.Add("target", "cpu").SetInt("percent", c.integer(o.spec.Get("targetCPUUtilizationPercentage"), 80))
	}
	for _, n := range metrics {
		c.scalingTarget(w, b, n)
	}
	if window := o.spec.Block("behavior").Block("scaleDown").Get("stabilizationWindowSeconds"); window != nil && len(b.Children) > 0 {
		b.SetText("stabilization", seconds(c.integer(window, 0)))
	}
	if len(b.Children) > 0 {
		w.group.Unset("count")
	}
	c.finish(b, o)
}

func (c *kubeNamespace) scalingTarget(w *workload, scaling *translate.Block, n *translate.Node) {
	n.Get("type")
	resource := n.Block("resource")
	name, target := resource.Get("name").Text(), resource.Block("target")
	target.Get("type")
	percent := c.integer(cmp.Or(target.Get("averageUtilization"), resource.Get("targetAverageUtilization")), 0)
	if value := c.quantity(cmp.Or(target.Get("averageValue"), resource.Get("targetAverageValue"))); value > 0 {
		request := 0.0
		for _, container := range w.pod.Peek("containers").Items() {
			request += c.quantity(container.Peek("resources").Peek("requests").Peek(name))
		}
		if value <= 10*request {
			percent = int(math.Round(100 * value / request))
		}
	}
	if percent == 0 || name != "cpu" && name != "memory" || slices.ContainsFunc(scaling.Children, func(b *translate.Block) bool { return b.Label == name }) {
		c.Drop(scaling, n, `add a target "requests" or "prometheus" block for this metric`)
		return
	}
	scaling.Add("target", name).SetInt("percent", percent)
}

var percentage = regexp.MustCompile(`^(\d{1,2}|100)%$`)

func (c *kubeNamespace) disruptionBudget(o *object) {
	matched := c.selected(o.spec.Block("selector"))
	if len(matched) == 0 {
		c.Drop(c.File, o.root, "it selects no workload of the input")
		return
	}
	if len(matched) > 1 {
		c.Note(matched[0].group, o.root, "each of the %d selected workloads gets a budget of its own", len(matched))
	}
	available := o.spec.Get("minAvailable")
	for _, w := range matched {
		b, budget := w.group.Section("disruption"), o.spec.Get("maxUnavailable").Text()
		if percent, err := strconv.Atoi(translate.Submatch(percentage, available.Text())); err == nil {
			budget = strconv.Itoa(100-percent) + "%"
		} else if available.Text() != "" {
			count, _ := strconv.Atoi(cmp.Or(w.group.Section("scaling").Expr("min"), w.group.Expr("count"), "1"))
			budget = strconv.Itoa(max(0, count-c.integer(available, 0)))
			c.Remark(translate.Info, b, available, "max_unavailable is computed for %d instances, and does not follow the count", count)
		}
		b.SetText("max_unavailable", budget)
	}
	c.finish(matched[0].group.Section("disruption"), o)
}
