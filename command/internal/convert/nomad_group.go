package convert

import (
	"cmp"
	"slices"
	"strings"
)

// nomadGroup is a group during its translation.
type nomadGroup struct {
	node *node
	out  *block
	// ports holds the port blocks by the envName of their label, and of TASK_label for the ports
	// that a task declares in the older syntax.
	ports   map[string]*block
	bridged bool
	// taskNames maps the tasks to their Berth names.
	taskNames               map[*node]string
	portNames, serviceNames nameSet
	hasCanaries             bool
}

func (c *nomad) group(job *block, n *node, names nameSet) {
	b := job.add("group", "")
	b.label = c.rename(b, n, n.label, names.add(validName(n.label, maxName)))
	g := &nomadGroup{node: n, out: b, ports: map[string]*block{}, taskNames: map[*node]string{}, portNames: nameSet{}, serviceNames: nameSet{}}
	s := &nomadScope{nomad: c, group: g}
	tasks, taskNames := n.blocks("task"), nameSet{}
	for _, task := range tasks {
		g.taskNames[task] = taskNames.add(validName(task.label, maxName))
	}
	s.count()
	b.copy(n, "shutdown_delay")
	c.placement(b, n)
	s.network(tasks)
	s.entries(b, n, "meta")
	c.restart(b, n.block("restart"))
	s.reschedule()
	s.update()
	s.disconnect()
	s.disk()
	s.volumes()
	s.services(n)
	for _, task := range tasks {
		(&nomadScope{nomad: c, group: g, task: task}).services(task)
	}
	for _, task := range tasks {
		(&nomadScope{nomad: c, group: g, task: task}).convertTask()
	}
	c.reportLeftovers(b, n)
}

func (s *nomadScope) count() {
	n, b := s.group.node, s.group.out
	count := n.get("count")
	if s.runsOnEveryNode() {
		if count != nil && s.str(count) != "1" {
			s.drop(b, count, "a %s job runs once on every node", s.jobType)
		}
		return
	}
	if scaling := n.block("scaling"); scaling != nil {
		b.section("scaling").copy(scaling, "min", "max")
		if scaling.peek("enabled").text() == "true" {
			scaling.get("enabled")
		}
		count = cmp.Or(count, scaling.get("min"))
	}
	b.set("count", count)
}

// restart converts a restart block, merged with the blocks that it inherits from.
func (c *nomad) restart(parent *block, blocks ...*node) {
	if blocks[0] == nil {
		return
	}
	b := parent.add("restart", "")
	// Nomad's defaults, and its constant delay.
	attempts, interval := "2", "30m"
	if c.jobType == "batch" || c.jobType == "sysbatch" {
		attempts, interval = "3", "24h"
	}
	b.setExpr("attempts", attempts)
	b.set("attempts", inherited("attempts", blocks...))
	b.setText("interval", cmp.Or(inherited("interval", blocks...).text(), interval))
	delay := cmp.Or(inherited("delay", blocks...).text(), "15s")
	b.setText("delay", delay)
	b.setText("max_delay", delay)
	if mode := inherited("mode", blocks...); c.str(mode) == "delay" && inherited("attempts", blocks...).text() == "0" {
		c.drop(b, mode, `mode "delay" needs at least one attempt`)
	} else {
		b.set("mode", mode)
	}
}

func (s *nomadScope) reschedule() {
	if s.runsOnEveryNode() {
		return
	}
	blocks := []*node{s.group.node.block("reschedule"), s.job.block("reschedule")}
	b := s.group.out.section("reschedule")
	attempts, unlimited := inherited("attempts", blocks...), inherited("unlimited", blocks...)
	b.set("unlimited", unlimited)
	if !s.flag(unlimited) {
		b.set("attempts", attempts)
	}
	if interval := inherited("interval", blocks...); !isZeroDuration(interval.text()) {
		b.set("interval", interval)
	}
	b.set("delay", inherited("delay", blocks...))
	function := inherited("delay_function", blocks...)
	if maxDelay := inherited("max_delay", blocks...); s.str(function) != "constant" && !isZeroDuration(maxDelay.text()) {
		b.set("max_delay", maxDelay)
	}
	b.set("backoff", function)
}

func isZeroDuration(text string) bool { return strings.TrimRight(text, "hms") == "0" }

func (s *nomadScope) update() {
	if s.jobType != "service" && s.jobType != "system" {
		return
	}
	group := s.group.out
	if migrate := []*node{s.group.node.block("migrate"), s.job.block("migrate")}; s.jobType == "service" {
		group.section("disruption").setText("max_unavailable", inherited("max_parallel", migrate...).text())
		if cmp.Or(inherited("health_check", migrate...), inherited("min_healthy_time", migrate...), inherited("healthy_deadline", migrate...)) != nil {
			s.note(group, cmp.Or(migrate...), "not converted: the health settings; only max_parallel applies to drains")
		}
	}
	blocks := []*node{s.group.node.block("update"), s.job.block("update")}
	n := cmp.Or(blocks...)
	if n == nil {
		return
	}
	if inherited("max_parallel", blocks...).text() == "0" {
		blocks[1].ignore()
		s.drop(group, n, "max_parallel = 0 disables deployments; without an update block, Berth replaces a quarter at a time")
		return
	}
	b := group.add("update", "")
	for _, name := range []string{"max_parallel", "min_healthy_time", "healthy_deadline", "progress_deadline", "auto_revert"} {
		b.set(name, inherited(name, blocks...))
	}
	if isZeroDuration(inherited("progress_deadline", blocks...).text()) {
		b.setText("progress_deadline", "0s")
	}
	if health := s.str(inherited("health_check", blocks...)); health != "checks" {
		b.setText("health", strings.Replace(health, "task_states", "tasks", 1))
	}
	if s.jobType == "system" { // Nomad applies stagger only to system jobs, which have no canaries in Berth
		b.set("stagger", inherited("stagger", blocks...))
		return
	}
	if canary := inherited("canary", blocks...); canary != nil && canary.text() != "0" {
		b.set("canary", canary)
		s.group.hasCanaries = true
	}
	if s.flag(inherited("auto_promote", blocks...)) {
		b.setText("promote", "healthy")
	}
}

func (s *nomadScope) disconnect() {
	group := s.group.node
	n, b := group.block("disconnect"), s.group.out.section("on_disconnect")
	b.set("lost_after", cmp.Or(n.get("lost_after"), group.get("max_client_disconnect")))
	b.set("stop_after", cmp.Or(n.get("stop_on_client_after", "stop_after"), group.get("stop_after_client_disconnect")))
	b.copy(n, "replace")
	if s.flag(group.get("prevent_reschedule_on_lost")) {
		b.setExpr("replace", "false")
	}
	policy := map[string]string{"keep_original": "keep_old", "keep_replacement": "keep_new", "best_score": "best"}[s.str(n.peek("reconcile"))]
	if policy != "" {
		n.get("reconcile")
		b.setText("reconcile", policy)
	}
}

func (s *nomadScope) disk() {
	n, b := s.group.node.block("ephemeral_disk"), s.group.out
	b.setText("disk", mebibytes(n.get("size")))
	sticky, migrate := s.flag(n.get("sticky")), s.flag(n.get("migrate"))
	switch {
	case !sticky && !migrate:
	case s.jobType != "service" || s.group.hasCanaries:
		s.note(b, n, "sticky and migrate are not converted: only a service without canaries can keep its disk")
	default:
		stateful := b.add("stateful", "")
		s.note(stateful, n, "only /alloc/data is kept; set on_disconnect.stop_after to replace instances of a lost node")
		stateful.setText("order", "parallel")
		stateful.setExpr("sticky_disk", "true")
	}
}

// mebibytes converts a Nomad size, whose unit "MB" means MiB.
func mebibytes(n *node) string {
	if n == nil || n.text() == "0" {
		return ""
	}
	return n.text() + "MiB"
}

func (s *nomadScope) volumes() {
	for _, n := range s.group.node.blocks("volume") {
		b := s.group.out.add("volume", validName(n.label, maxName))
		source := cmp.Or(s.str(n.get("source")), n.label)
		b.setText("source", s.rename(b, n, source, validName(source, maxName)))
		mode, access := s.str(n.get("access_mode")), "shared"
		if n.peek("attachment_mode").text() == "file-system" {
			n.get("attachment_mode")
		}
		if s.str(n.get("type")) == "csi" {
			s.note(b, n, "Berth has no CSI; create a node-local volume with: berth volume create %s", validName(source, maxName))
		} else {
			b.setText("type", "host")
			s.note(b, n, "declare %q in host_volumes of the agent's configuration", validName(source, maxName))
		}
		switch {
		case s.flag(n.get("read_only")) || strings.HasSuffix(mode, "reader-only"):
			access = "read-only"
		case slices.Contains([]string{"single-node-single-writer", "multi-node-single-writer"}, mode):
			access = "single-writer"
		}
		b.setText("access", access)
	}
}
