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
	// namedVolumes maps Docker's volumes to the labels of their volume blocks.
	namedVolumes map[string]string
	volumeNames  nameSet
	// upstreams holds the variables of Connect upstreams, by their envName.
	upstreams map[string]string
}

func (c *nomad) group(job *block, n *node, names nameSet) {
	b := job.add("group", "")
	b.label = c.rename(b, n, n.label, names.add(validName(n.label, maxName)))
	g := &nomadGroup{node: n, out: b, ports: map[string]*block{}, taskNames: map[*node]string{}, portNames: nameSet{}, serviceNames: nameSet{}}
	g.namedVolumes, g.volumeNames, g.upstreams = map[string]string{}, nameSet{}, map[string]string{}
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
	s.migrate()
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
			s.omit(Info, b, count, "a %s job runs once on every node", s.jobType)
		}
		return
	}
	if scaling := n.block("scaling"); scaling != nil {
		b.section("scaling").copy(scaling, "min", "max")
		s.scalingPolicy(b.section("scaling"), scaling)
		count = cmp.Or(count, scaling.get("min"))
	}
	b.set("count", count)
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
		s.remark(Step, b, n, `only a service without canaries can keep its disk; if the tasks keep data in /alloc/data or /local, create a volume with berth volume create, claim it with access = "shared", and store the data there`)
	default:
		stateful := b.add("stateful", "")
		s.remark(Step, stateful, n, "only /alloc/data is kept, so store nothing lasting in /local; set on_disconnect.stop_after to replace instances of a lost node")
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
		b := s.group.out.add("volume", s.group.volumeNames.add(validName(n.label, maxName)))
		source := cmp.Or(s.str(n.get("source")), n.label)
		b.setText("source", s.rename(b, n, source, volumeName(source)))
		mode, access := s.str(n.get("access_mode")), "shared"
		skipDefault(n, "attachment_mode", "file-system")
		if s.str(n.get("type")) == "csi" {
			s.csiVolume(b, n, volumeName(source), mode)
		} else {
			b.setText("type", "host")
			s.remark(Step, b, n, "declare %q in host_volumes of the agent's configuration", volumeName(source))
		}
		switch {
		case s.flag(n.get("read_only")) || strings.HasSuffix(mode, "reader-only"):
			access = "read-only"
		case slices.Contains([]string{"single-node-single-writer", "multi-node-single-writer"}, mode):
			access = "single-writer"
		}
		if b.setText("access", access); access == "shared" {
			s.sharedData(b, n)
		}
	}
}
