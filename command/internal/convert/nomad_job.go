package convert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/jobspec"
)

// nomad translates a Nomad job.
type nomad struct {
	*converter
	*nomadReader
	job *node
	// jobType is service, batch, system or sysbatch.
	jobType string
	// hostNetworks holds the variable that stands for the address of each host network.
	hostNetworks map[string]*block
	// withoutBalancer holds the notes for routes, to add if no load balancer can serve them.
	withoutBalancer []func()
	mesh            []meshService
}

// maxParentName leaves space for the suffix of a scheduled or dispatched child.
const maxParentName = 47

func convertNomad(_ context.Context, base *converter, src []byte) error {
	r, root, err := readNomad(src, base.opts)
	if err != nil {
		return err
	}
	c := &nomad{converter: base, nomadReader: r, job: root.block("job"), hostNetworks: map[string]*block{}}
	if c.job == nil {
		return errors.New("the file has no job block")
	}
	if err := root.checkWidth(); err != nil {
		return err
	}
	c.job.trimPaths(c.job.path + ".")
	if r.hcl2Error != nil {
		c.remark(Info, c.file, c.job, "the file was read as HCL1, because it is not valid HCL2 (%v)", r.hcl2Error)
	}
	job := c.convertJob()
	c.file.children = c.declarations(job)
	for _, name := range sortedKeys(c.hostNetworks) {
		c.file.children = append(c.file.children, c.hostNetworks[name])
	}
	c.file.children = append(c.file.children, job)
	c.reportLeftovers(c.file, root)
	return c.err
}

// checkWidth bounds the settings in each block, because the translation searches them repeatedly.
func (n *node) checkWidth() error {
	if limit := map[nodeKind]int{objectNode: jobspec.MaxEntries, listNode: maxCollection}[n.kind]; len(n.children) > limit {
		return fmt.Errorf("line %d: %s has more than %d entries", n.line, cmp.Or(printable(n.name), "the file"), limit)
	}
	for _, child := range n.children {
		if err := child.checkWidth(); err != nil {
			return err
		}
	}
	return nil
}

// trimPaths removes prefix from the paths below n.
func (n *node) trimPaths(prefix string) {
	for _, child := range n.children {
		child.path = strings.TrimPrefix(child.path, prefix)
		child.trimPaths(prefix)
	}
}

// str returns a scalar's text with variables replaced by their values.
func (c *nomad) str(n *node) string { return c.inline(n.text()) }

func (c *nomad) flag(n *node) bool { return c.str(n) == "true" }

// number returns a scalar's numeric value. A scalar that is not a number is reported as not
// converted.
func (c *nomad) number(n *node) (float64, bool) {
	x, err := strconv.ParseFloat(c.str(n), 64)
	if ok := err == nil && x > -1e15 && x < 1e15; ok || n == nil {
		return x, ok
	}
	n.used, n.err = false, errors.New("the value is not a number")
	return 0, false
}

// rename returns valid, the Berth name of n, and adds a note if it differs from the original name.
func (c *nomad) rename(b *block, n *node, name, valid string) string {
	if valid != name {
		c.remark(kindIf(n.name == "service" && !strings.EqualFold(name, valid)), b, n, "%q is renamed to %q", name, valid)
	}
	return valid
}

func (c *nomad) runsOnEveryNode() bool { return c.jobType == "system" || c.jobType == "sysbatch" }

func (c *nomad) convertJob() *block {
	n, b := c.job, &block{kind: "job"}
	c.jobType = cmp.Or(c.str(n.get("type")), "service")
	limit := maxName
	if n.peek("periodic") != nil || n.peek("parameterized") != nil {
		limit = maxParentName
	}
	n.label = cmp.Or(c.str(n.get("id")), n.label)
	b.label = c.rename(b, n, n.label, validName(n.label, limit))
	if name := n.get("name"); name != nil && c.str(name) != n.label {
		c.omit(Info, b, name, "a job has only one name")
	}
	if c.jobType != "service" {
		b.setText("type", c.jobType)
	}
	b.copy(n, "namespace", "node_pool", "priority")
	if namespace := n.peek("namespace"); namespace != nil && namespace.text() != "default" {
		c.remark(Step, b, namespace, "create the namespace first: berth namespace apply %s", namespace.text())
	}
	if pool := n.peek("node_pool"); pool != nil && pool.text() != "default" && pool.text() != "all" {
		c.remark(Step, b, pool, "start the agents of this pool with -pool %s", pool.text())
	}
	if c.jobType != "system" {
		b.setExpr("preempt", "false") // Nomad enables preemption only for system jobs by default
	}
	if region := n.peek("region"); region.text() == "global" {
		region.ignore() // the default
	}
	c.datacenters(b)
	c.placement(b, n)
	c.convertLaunch(b)
	(&nomadScope{nomad: c}).entries(b, n, "meta")

	names := nameSet{}
	for _, group := range n.blocks("group") {
		c.group(b, group, names)
	}
	for _, task := range n.blocks("task") { // a task outside a group is wrapped in a new group
		c.group(b, &node{name: "group", label: task.label, path: task.path, line: task.line, children: []*node{task}}, names)
	}
	c.loadBalancer(b)
	c.isolation(b)
	c.reportLeftovers(b, n)
	return b
}

func (c *nomad) datacenters(b *block) {
	var names []string
	for _, name := range c.job.texts("datacenters") {
		names = append(names, c.inline(name))
	}
	n := c.job.peek("datacenters")
	switch {
	case len(names) == 0 || slices.Contains(names, "*"):
		return
	case slices.Equal(names, []string{"dc1"}):
		c.omit(Info, b, n, `"dc1" is Nomad's default, so the job may run on any node`)
		return
	}
	operator, value := "any_of", strings.Join(names, ",")
	if strings.Contains(value, "*") {
		operator, value = "matches", "^("+strings.NewReplacer(".", `\.`, "*", ".*", ",", "|").Replace(value)+")$"
	}
	constraint := b.add("constraint", "")
	c.remark(Step, constraint, n, "start each agent with -meta datacenter=NAME, or remove this constraint")
	constraint.setText("attribute", "meta.datacenter")
	constraint.setText("operator", operator)
	constraint.setText("value", value)
}

// convertLaunch converts the periodic and parameterized blocks.
func (c *nomad) convertLaunch(job *block) {
	if n := c.job.block("parameterized"); n != nil {
		b := job.add("parameters", "")
		b.copy(n, "payload")
		b.setList("required", n.texts("meta_required"))
		b.setList("optional", n.texts("meta_optional"))
		if periodic := c.job.block("periodic"); periodic != nil {
			c.drop(job, periodic, "a job cannot have both a schedule and parameters")
		}
		return
	}
	n := c.job.block("periodic")
	if n == nil {
		return
	}
	b := job.add("schedule", "")
	var crons []string
	for _, cron := range n.all(scalarNode, "cron", "crons") {
		// Nomad's sixth field is the year, and seconds come first only with seven fields.
		fields := strings.Fields(c.str(cron))
		if len(fields) >= 6 {
			if year := fields[len(fields)-1]; year != "*" {
				c.note(b, cron, "the year %s is not converted, so the job runs every year", year)
			}
			fields = fields[:len(fields)-1]
		}
		crons = append(crons, strings.Join(fields, " "))
	}
	b.setList("cron", crons)
	b.copy(n, "time_zone")
	if c.flag(n.get("prohibit_overlap")) {
		b.setText("overlap", "skip")
	}
	if c.str(n.get("enabled")) == "false" {
		b.setExpr("paused", "true")
	}
}

var nomadOperators = map[string]string{
	"=": "=", "==": "=", "is": "=", "!=": "!=", "not": "!=", ">": ">", ">=": ">=", "<": "<", "<=": "<=",
	"regexp": "matches", "set_contains": "contains", "set_contains_all": "contains", "version": "version", "semver": "version",
	"is_set": "is_set", "is_not_set": "not_set", "distinct_hosts": "distinct_hosts", "distinct_property": "distinct_property",
}

// placement converts the constraints, affinities and spreads of n.
func (c *nomad) placement(b *block, n *node) {
	for _, rule := range n.blocks("constraint", "affinity") {
		c.rule(b, rule)
	}
	for _, spread := range n.blocks("spread") {
		name := c.str(spread.get("attribute"))
		attribute, ok := c.attribute(b, spread, name)
		if !ok {
			c.drop(b, spread, "Berth has no node attribute like %s", name)
			continue
		}
		s := b.add("spread", "")
		s.setText("attribute", attribute)
		s.copy(spread, "weight")
		for _, target := range spread.blocks("target") {
			s.add("target", cmp.Or(c.str(target.get("value")), target.label)).copy(target, "percent")
		}
	}
}

// anyOfPattern returns a pattern for a comma-separated list that has one of the given items.
func anyOfPattern(attribute, list string) string {
	var items []string
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); attribute == "node.arch" {
			item = goArch(item)
		}
		items = append(items, regexp.QuoteMeta(item))
	}
	return "(^|,) *(" + strings.Join(items, "|") + ") *(,|$)"
}

// rule converts a constraint or affinity.
func (c *nomad) rule(parent *block, n *node) {
	name, operator, value := c.str(n.get("attribute")), cmp.Or(c.str(n.get("operator")), "="), n.get("value")
	for _, shorthand := range []string{"regexp", "version", "semver", "set_contains", "distinct_hosts"} {
		if v := n.get(shorthand); v != nil {
			operator, value = shorthand, v
		}
	}
	if v := n.get("distinct_property"); v != nil {
		operator, name = "distinct_property", c.str(v)
	}
	if operator == "distinct_hosts" {
		if c.str(value) != "false" {
			parent.add("constraint", "").setText("operator", operator)
		}
		return
	}
	attribute, ok := c.attribute(parent, n, name)
	switch {
	case strings.HasPrefix(name, "${attr.consul.version") || strings.HasPrefix(name, "${attr.vault.version") || strings.HasPrefix(name, "${attr.nomad.version"):
		c.omit(Info, parent, n, "the job no longer depends on %s", name)
	case strings.HasPrefix(name, "${attr.driver.") && strings.Count(name, ".") == 2 && (operator == "is_set" || operator == "=" && c.str(value) != "0" && c.str(value) != "false"):
		c.omit(Info, parent, n, "a group is placed only on nodes that have its drivers")
	case operator == "set_contains_any" && ok && !strings.Contains(value.text(), "${"):
		b := parent.add(n.name, "")
		b.setText("attribute", attribute)
		b.setText("operator", "matches")
		b.setText("value", anyOfPattern(attribute, c.str(value)))
		if n.name == "affinity" {
			b.copy(n, "weight")
		}
	case name == "${attr.unique.network.ip-address}" || strings.HasPrefix(name, "${attr.unique.consul.name"):
		c.omit(Step, parent, n, "add a %s on node.name for the nodes with %s %s %s", n.name, name, operator, value.text())
	case !ok && nomadOperators[operator] != "" && strings.HasPrefix(name, "${attr.") && !strings.Contains(value.text(), "${"):
		c.omit(Step, parent, n, "start the agents where %s %s %s with -meta %s=true, and add a %s on that key", name, operator, value.text(), dnsLabel(name[len("${attr."):]), n.name)
	case nomadOperators[operator] == "" || strings.Contains(value.text(), "${"):
		c.drop(parent, n, "Berth cannot express %s %s %s", name, operator, value.text())
	case !ok:
		c.drop(parent, n, "Berth has no node attribute for %s %s %s", name, operator, value.text())
	default:
		b := parent.add(n.name, "")
		b.setText("attribute", attribute)
		if operator = nomadOperators[operator]; operator != "=" {
			b.setText("operator", operator)
		}
		if attribute == "node.arch" && value != nil {
			b.setText("value", goArch(value.text()))
		} else if !strings.HasSuffix(operator, "_set") {
			b.setText("value", value.text())
		}
		if n.name == "affinity" {
			b.copy(n, "weight")
		}
	}
}
