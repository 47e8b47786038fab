package convert

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// selects reports whether a label selector matches labels. An empty selector matches all, and an
// absent one none.
func (c *kube) selects(selector *node, labels map[string]string) bool {
	matches := selector != nil
	for _, label := range selector.entries("matchLabels") {
		value, ok := labels[label.name]
		matches = matches && ok && value == label.text()
	}
	for _, e := range selector.blocks("matchExpressions") {
		value, ok := labels[e.get("key").text()]
		listed := slices.Contains(e.texts("values"), value) && ok
		result, valid := map[string]bool{"In": listed, "NotIn": !listed, "Exists": ok, "DoesNotExist": !ok}[e.get("operator").text()]
		if matches = matches && result; !valid {
			c.fail(e, "the operator must be In, NotIn, Exists or DoesNotExist")
		}
	}
	for _, field := range selector.items() {
		if !field.used { // ignoring it would select too much
			c.fail(field, "a selector has only the object matchLabels and the list matchExpressions")
		}
	}
	return matches
}

// selected returns the workloads whose pods a label selector matches.
func (c *kubeNamespace) selected(selector *node) (found []*workload) {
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
func (c *kube) nodeAttribute(b *block, n *node, label string) string {
	if attribute := nodeLabels[label]; attribute != "" {
		return attribute
	}
	key := validName(strings.TrimPrefix(strings.TrimPrefix(label, "topology.kubernetes.io/"), "failure-domain.beta.kubernetes.io/"), maxName)
	c.once(Step, b, n, "for the node label %.100s, start the agents with -meta %s=VALUE", label, key)
	return "meta." + key
}

func (c *kubeNamespace) placement(w *workload) {
	compare := func(n *node, label string) {
		b := w.group.add("constraint", "")
		b.setText("attribute", c.nodeAttribute(b, n, label))
		if b.setText("value", n.text()); n.text() == "" {
			b.setText("operator", "is_set")
		}
	}
	for _, n := range w.pod.entries("nodeSelector") {
		compare(n, n.name)
	}
	if n := w.pod.get("nodeName"); n.text() != "" {
		compare(n, "metadata.name")
	}
	c.nodeAffinity(w, w.pod.block("affinity").block("nodeAffinity"))
	c.podAntiAffinity(w, w.pod.block("affinity").block("podAntiAffinity"))
	for _, n := range w.pod.blocks("topologySpreadConstraints") {
		if !c.selects(n.block("labelSelector"), w.labels) {
			c.drop(w.group, n, "a group can be spread only against its own instances")
			continue
		}
		c.spread(w, n, 50)
		if n.get("maxSkew"); n.get("whenUnsatisfiable").text() == "DoNotSchedule" {
			c.note(w.group, n, "spreading is a preference, so the skew can exceed maxSkew")
		}
	}
	for _, n := range w.pod.blocks("tolerations") {
		b := w.group.add("toleration", "")
		b.copy(n, "key", "value")
		if n.get("effect"); n.get("operator").text() == "Exists" { // Berth's taints have one effect
			b.setText("operator", "exists")
		}
	}
}

const (
	requiredTerms  = "requiredDuringSchedulingIgnoredDuringExecution"
	preferredTerms = "preferredDuringSchedulingIgnoredDuringExecution"
)

func (c *kubeNamespace) nodeAffinity(w *workload, n *node) {
	required := n.block(requiredTerms)
	if terms := required.blocks("nodeSelectorTerms"); len(terms) > 1 {
		c.drop(w.group, required, "constraints cannot be alternatives, so the group can run on any node")
	} else if len(terms) == 1 {
		for _, e := range terms[0].blocks("matchExpressions", "matchFields") {
			c.nodeExpression(w.group.add("constraint", ""), e)
		}
	}
	for _, term := range n.blocks(preferredTerms) {
		weight := c.integer(term.get("weight"), 1)
		for _, e := range term.block("preference").blocks("matchExpressions", "matchFields") {
			b := w.group.add("affinity", "")
			c.nodeExpression(b, e)
			b.setInt("weight", weight)
		}
	}
}

// nodeExpression converts a requirement on a node's labels into a constraint or an affinity.
func (c *kubeNamespace) nodeExpression(b *block, n *node) {
	b.setText("attribute", c.nodeAttribute(b, n, n.get("key").text()))
	values := n.texts("values")
	operator := map[string]string{"In": "any_of", "NotIn": "!=", "Exists": "is_set", "DoesNotExist": "not_set", "Gt": ">", "Lt": "<"}[n.get("operator").text()]
	if operator == "" {
		c.fail(n, "the operator must be In, NotIn, Exists, DoesNotExist, Gt or Lt")
	}
	if operator == "!=" && len(values) > 1 {
		c.note(b, n, "only the first value is excluded; repeat the block for the others")
		values = values[:1]
	}
	b.setText("operator", operator)
	b.setText("value", strings.Join(values, ","))
}

// podAntiAffinity converts the terms that keep a workload's own pods apart.
func (c *kubeNamespace) podAntiAffinity(w *workload, n *node) {
	for _, weighted := range n.blocks(requiredTerms, preferredTerms) {
		term := cmp.Or(weighted.block("podAffinityTerm"), weighted)
		if namespaces := term.peek("namespaces"); len(namespaces.items()) == 1 && namespaces.children[0].text() == c.name {
			namespaces.ignore()
		}
		matched := c.selected(term.block("labelSelector"))
		switch {
		case !slices.Contains(matched, w):
			c.drop(w.group, weighted, "to keep jobs apart, add a distinct_hosts constraint with the same among to each")
			continue
		case len(matched) > 1:
			c.note(w.group, weighted, "the group avoids only its own instances, not those of the other selected workloads")
		}
		if term != weighted {
			c.spread(w, term, c.integer(weighted.get("weight"), 50))
			continue
		}
		b := w.group.add("constraint", "")
		b.setText("attribute", c.nodeAttribute(b, term, term.get("topologyKey").text()))
		b.setText("operator", "distinct_property")
	}
}

func (c *kubeNamespace) spread(w *workload, term *node, weight int) {
	b := &block{kind: "spread"}
	b.setText("attribute", c.nodeAttribute(w.group, term, term.get("topologyKey").text()))
	b.setInt("weight", weight)
	if w.kind != "DaemonSet" && !slices.ContainsFunc(w.group.children, func(old *block) bool {
		return old.kind == "spread" && old.expr("attribute") == b.expr("attribute")
	}) {
		w.group.children = append(w.group.children, b)
	}
}

func (c *kubeNamespace) autoscaler(o *object) {
	ref := o.spec.block("scaleTargetRef")
	kind, name := ref.get("kind").text(), ref.get("name").text()
	ref.get("apiVersion")
	i := slices.IndexFunc(c.workloads, func(w *workload) bool { return w.kind == kind && w.name == name && !w.finite && w.group.has("count") })
	if i < 0 || c.workloads[i].group.section("scaling").has("max") {
		c.drop(c.file, o.root, "its target is not in the input, or has another autoscaler")
		return
	}
	w := c.workloads[i]
	b := w.group.section("scaling")
	w.group.unset("count")
	w.replicas = c.integer(o.spec.get("maxReplicas"), 0)
	b.setInt("min", c.integer(o.spec.get("minReplicas"), 1))
	b.setInt("max", w.replicas)
	w.group.setExpr("count", b.expr("min"))
	metrics := o.spec.blocks("metrics")
	if len(metrics) == 0 {
		b.add("target", "cpu").setInt("percent", c.integer(o.spec.get("targetCPUUtilizationPercentage"), 80))
	}
	for _, n := range metrics {
		c.scalingTarget(w, b, n)
	}
	if window := o.spec.block("behavior").block("scaleDown").get("stabilizationWindowSeconds"); window != nil && len(b.children) > 0 {
		b.setText("stabilization", seconds(c.integer(window, 0)))
	}
	if len(b.children) > 0 {
		w.group.unset("count")
	}
	c.finish(b, o)
}

func (c *kubeNamespace) scalingTarget(w *workload, scaling *block, n *node) {
	n.get("type")
	resource := n.block("resource")
	name, target := resource.get("name").text(), resource.block("target")
	target.get("type")
	percent := c.integer(cmp.Or(target.get("averageUtilization"), resource.get("targetAverageUtilization")), 0)
	if value := c.quantity(cmp.Or(target.get("averageValue"), resource.get("targetAverageValue"))); value > 0 {
		request := 0.0
		for _, container := range w.pod.peek("containers").items() {
			request += c.quantity(container.peek("resources").peek("requests").peek(name))
		}
		if value <= 10*request {
			percent = int(math.Round(100 * value / request))
		}
	}
	if percent == 0 || name != "cpu" && name != "memory" || slices.ContainsFunc(scaling.children, func(b *block) bool { return b.label == name }) {
		c.drop(scaling, n, `add a target "requests" or "prometheus" block for this metric`)
		return
	}
	scaling.add("target", name).setInt("percent", percent)
}

var percentage = regexp.MustCompile(`^(\d{1,2}|100)%$`)

func (c *kubeNamespace) disruptionBudget(o *object) {
	matched := c.selected(o.spec.block("selector"))
	if len(matched) == 0 {
		c.drop(c.file, o.root, "it selects no workload of the input")
		return
	}
	if len(matched) > 1 {
		c.note(matched[0].group, o.root, "each of the %d selected workloads gets a budget of its own", len(matched))
	}
	available := o.spec.get("minAvailable")
	for _, w := range matched {
		b, budget := w.group.section("disruption"), o.spec.get("maxUnavailable").text()
		if percent, err := strconv.Atoi(submatch(percentage, available.text())); err == nil {
			budget = strconv.Itoa(100-percent) + "%"
		} else if available.text() != "" {
			count, _ := strconv.Atoi(cmp.Or(w.group.section("scaling").expr("min"), w.group.expr("count"), "1"))
			budget = strconv.Itoa(max(0, count-c.integer(available, 0)))
			c.remark(Info, b, available, "max_unavailable is computed for %d instances, and does not follow the count", count)
		}
		b.setText("max_unavailable", budget)
	}
	c.finish(matched[0].group.section("disruption"), o)
}
