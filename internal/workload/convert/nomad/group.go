package nomad

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// nomadGroup is a group during its translation.
type nomadGroup struct {
	node *translate.Node
	out  *translate.Block
	// ports holds the port blocks by the envName of their label, and of TASK_label for the ports
	// that a task declares in the older syntax.
	ports   map[string]*translate.Block
	bridged bool
	// taskNames maps the tasks to their Berth names.
	taskNames               map[*translate.Node]string
	portNames, serviceNames translate.NameSet
	hasCanaries             bool
	// namedVolumes maps Docker's volumes to the labels of their volume blocks.
	namedVolumes map[string]string
	volumeNames  translate.NameSet
	// upstreams holds the variables of Connect upstreams, by their envName.
	upstreams map[string]string
}

func (c *nomad) group(job *translate.Block, n *translate.Node, names translate.NameSet) {
	b := job.Add("group", "")
	b.Label = c.rename(b, n, n.Label, names.Add(translate.ValidName(n.Label, translate.MaxName)))
	g := &nomadGroup{node: n, out: b, ports: map[string]*translate.Block{}, taskNames: map[*translate.Node]string{}, portNames: translate.NameSet{}, serviceNames: translate.NameSet{}}
	g.namedVolumes, g.volumeNames, g.upstreams = map[string]string{}, translate.NameSet{}, map[string]string{}
	s := &nomadScope{nomad: c, group: g}
	tasks, taskNames := n.Blocks("task"), translate.NameSet{}
	for _, task := range tasks {
		g.taskNames[task] = taskNames.Add(translate.ValidName(task.Label, translate.MaxName))
	}
	s.count()
	b.Copy(n, "shutdown_delay")
	c.placement(b, n)
	s.network(tasks)
	s.entries(b, n, "meta")
	c.restart(b, n.Block("restart"))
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
	c.ReportLeftovers(b, n)
}

func (s *nomadScope) count() {
	n, b := s.group.node, s.group.out
	count := n.Get("count")
	if s.runsOnEveryNode() {
		if count != nil && s.str(count) != "1" {
			s.Omit(translate.Info, b, count, "a %s job runs once on every node", s.jobType)
		}
		return
	}
	if scaling := n.Block("scaling"); scaling != nil {
		b.Section("scaling").Copy(scaling, "min", "max")
		s.scalingPolicy(b.Section("scaling"), scaling)
		count = cmp.Or(count, scaling.Get("min"))
	}
	b.Set("count", count)
}

func (s *nomadScope) disconnect() {
	group := s.group.node
	n, b := group.Block("disconnect"), s.group.out.Section("on_disconnect")
	b.Set("lost_after", cmp.Or(n.Get("lost_after"), group.Get("max_client_disconnect")))
	b.Set("stop_after", cmp.Or(n.Get("stop_on_client_after", "stop_after"), group.Get("stop_after_client_disconnect")))
	b.Copy(n, "replace")
	if s.flag(group.Get("prevent_reschedule_on_lost")) {
		b.SetExpr("replace", "false")
	}
	policy := map[string]string{"keep_original": "keep_old", "keep_replacement": "keep_new", "best_score": "best"}[s.str(n.Peek("reconcile"))]
	if policy != "" {
		n.Get("reconcile")
		b.SetText("reconcile", policy)
	}
}

func (s *nomadScope) disk() {
	n, b := s.group.node.Block("ephemeral_disk"), s.group.out
	b.SetText("disk", mebibytes(n.Get("size")))
	sticky, migrate := s.flag(n.Get("sticky")), s.flag(n.Get("migrate"))
	switch {
	case !sticky && !migrate:
	case s.jobType != "service" || s.group.hasCanaries:
		s.Remark(translate.Step, b, n, `only a service without canaries can keep its disk; if the tasks keep data in /alloc/data or /local, create a volume with berth volume create, claim it with access = "shared", and store the data there`)
	default:
		stateful := b.Add("stateful", "")
		s.Remark(translate.Step, stateful, n, "only /alloc/data is kept, so store nothing lasting in /local; set on_disconnect.stop_after to replace instances of a lost node")
		stateful.SetText("order", "parallel")
		stateful.SetExpr("sticky_disk", "true")
	}
}

// mebibytes converts a Nomad size, whose unit "MB" means MiB.
func mebibytes(n *translate.Node) string {
	if n == nil || n.Text() == "0" {
		return ""
	}
	return n.Text() + "MiB"
}

func (s *nomadScope) volumes() {
	for _, n := range s.group.node.Blocks("volume") {
		b := s.group.out.Add("volume", s.group.volumeNames.Add(translate.ValidName(n.Label, translate.MaxName)))
		source := cmp.Or(s.str(n.Get("source")), n.Label)
		b.SetText("source", s.rename(b, n, source, translate.VolumeName(source)))
		mode, access := s.str(n.Get("access_mode")), "shared"
		translate.SkipDefault(n, "attachment_mode", "file-system")
		if s.str(n.Get("type")) == "csi" {
			s.csiVolume(b, n, translate.VolumeName(source), mode)
		} else {
			b.SetText("type", "host")
			s.Remark(translate.Step, b, n, "declare %q in host_volumes of the agent's configuration", translate.VolumeName(source))
		}
		switch {
		case s.flag(n.Get("read_only")) || strings.HasSuffix(mode, "reader-only"):
			access = "read-only"
		case slices.Contains([]string{"single-node-single-writer", "multi-node-single-writer"}, mode):
			access = "single-writer"
		}
		if b.SetText("access", access); access == "shared" {
			s.sharedData(b, n)
		}
	}
}
