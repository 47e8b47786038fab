package jobspec

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/berthd/berth/jobspec/internal/schema"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file checks placement: architecture weights, gangs, tolerations, reservations, disruption
// budgets, NUMA cells and device locality.

// archAliases maps alternative architecture names to GOARCH names.
var archAliases = sync.OnceValue(func() map[string]string {
	return schema.Of((&berthv1.Job{}).ProtoReflect().Descriptor()).Lookup("arch").Aliases
})

// archOf returns the canonical name of an architecture.
func archOf(arch string) string {
	if canonical, ok := archAliases()[arch]; ok {
		return canonical
	}
	return arch
}

// arch reports whether arch is a known architecture, and adds a problem if not.
func (c *checker) arch(arch, field, path string) bool {
	valid := arch == "" || slices.Contains(architectures, archOf(arch))
	if !valid {
		c.add(path, syntax.DidYouMean(arch, architectures), "unknown architecture %q in %s", syntax.Clip(arch), field)
	}
	return valid
}

// placement checks the job-level placement settings.
func (c *checker) placement(job *berthv1.Job) {
	c.name(job.GetReservation(), "reservation", "reservation")
	c.name(job.GetScheduler(), "scheduler", "scheduler")
	c.tolerations(job.GetTolerations(), "")
	c.archWeights(job)
	if runsOnEveryNode(job.GetType()) && job.GetGang() {
		c.add("gang", fmt.Sprintf("a %s job runs once on every node that fits", job.GetType()), "a %s job cannot be a gang", job.GetType())
	}
}

func (c *checker) archWeights(job *berthv1.Job) {
	weights := job.GetArchWeights()
	if len(weights) == 0 {
		return
	}
	if runsOnEveryNode(job.GetType()) {
		c.add("arch_weights", fmt.Sprintf("a %s job runs once on every node that fits", job.GetType()), "a %s job cannot have arch_weight", job.GetType())
	}
	allowed := make([]string, 0, len(job.GetArch()))
	for _, a := range job.GetArch() {
		allowed = append(allowed, archOf(a))
	}
	spellings := map[string]string{}
	keys := elementKeysOf(job, "arch_weights")
	for i, w := range weights {
		at, arch := "arch_weights["+keys[i]+"].arch", archOf(w.GetArch())
		if !c.arch(w.GetArch(), "arch_weight", at) {
			continue
		}
		if len(allowed) > 0 && !slices.Contains(allowed, arch) {
			c.add(at, fmt.Sprintf("arch is %s; add %q to it, or remove the weight", strings.Join(allowed, ", "), arch),
				"arch_weight %q is not listed in arch", syntax.Clip(w.GetArch()))
		}
		if other := spellings[arch]; other != "" && other != w.GetArch() { // an exact duplicate is already reported
			c.add(at, "remove one of them", "%q and %q are the same architecture", other, w.GetArch())
		}
		spellings[arch] = w.GetArch()
	}
	for i, s := range job.GetSpreads() {
		c.spreadOverArch(s, fmt.Sprintf("spreads[%d]", i))
	}
	groups := elementKeysOf(job, "groups")
	for i, g := range job.GetGroups() {
		for k, s := range g.GetSpreads() {
			c.spreadOverArch(s, fmt.Sprintf("groups[%s].spreads[%d]", groups[i], k))
		}
	}
}

func (c *checker) spreadOverArch(s *berthv1.Spread, path string) {
	if s.GetAttribute() == "node.arch" {
		c.add(path+".attribute", "remove the spread or the weights", "arch_weight already spreads over node.arch")
	}
}

func (c *checker) tolerations(list []*berthv1.Toleration, path string) {
	for i, t := range list {
		at := join(path, fmt.Sprintf("tolerations[%d]", i))
		switch {
		case t.GetOperator() == "exists" && t.GetValue() != "":
			c.add(at+".value", `remove value, or set operator = "="`, "a toleration with operator exists takes no value")
		case t.GetOperator() != "exists" && t.GetKey() == "":
			c.add(at, `set key, or use operator = "exists" without a key to tolerate every taint`, "the toleration has no key")
		}
		if strings.Contains(t.GetKey(), "=") {
			key, value, _ := strings.Cut(t.GetKey(), "=")
			c.add(at+".key", fmt.Sprintf("set key = %q and value = %q", syntax.Clip(key), syntax.Clip(value)), `a taint key cannot contain "="`)
		}
	}
}

// groupPlacement checks the group-level placement settings.
func (c *checker) groupPlacement(g *berthv1.Group, path string) {
	c.tolerations(g.GetTolerations(), path)
	if d := g.GetDisruption(); d != nil {
		c.share(d.GetMaxUnavailable(), "max_unavailable", path+".disruption.max_unavailable")
	}
	if g.GetTopology().GetCells() > 0 {
		c.cells(g, path)
	}
}

// cells checks that the requested resources divide evenly over topology.cells.
func (c *checker) cells(g *berthv1.Group, path string) {
	t, n := g.GetTopology(), uint64(g.GetTopology().GetCells())
	at := path + ".topology.cells"
	if p := t.GetPolicy(); n > 1 && (p == "single" || p == "single-numa-node" || p == "require") {
		c.add(at, `remove cells, or set policy = "restricted"`, "policy %s uses one NUMA cell, but cells is %d", p, n)
	}
	align := t.GetAlign()
	if len(align) == 0 {
		align = []string{"cpu", "memory"}
	}
	checkDivisible := func(resource, unit string, count uint64) {
		if slices.Contains(align, resource) && count%n != 0 {
			c.add(at, fmt.Sprintf("request a multiple of %d, or change cells", n), "%d %s cannot be divided evenly over %d cells", count, unit, n)
		}
	}
	cores, pages, devices := uint64(0), map[string]uint64{}, map[string]uint64{}
	for _, task := range g.GetTasks() {
		r := task.GetResources()
		cores += uint64(r.GetCores())
		for _, h := range r.GetHugepages() {
			pages[fmt.Sprintf("hugepages of %d KiB", h.GetSizeKib())] += h.GetCount()
		}
		for _, d := range r.GetDevices() {
			devices[d.GetKind()] += uint64(max(d.GetCount(), 1))
		}
	}
	checkDivisible("cpu", "cores", cores)
	for _, size := range sortedKeys(pages) {
		checkDivisible("hugepages", size, pages[size])
	}
	checkDivisible("gpu", `"gpu" devices`, devices["gpu"])
	checkDivisible("nic", `"vf" devices`, devices["vf"])
}

// locality checks a device's near and within fields.
func (c *checker) locality(r *berthv1.Resources, d *berthv1.DeviceAsk, path string) {
	near := d.GetNear()
	c.name(near, "near", path+".near")
	if near == "" {
		if w := d.GetWithin(); w != "" && w != "pcie" {
			c.add(path+".within", `add near, such as near = "gpu"`, "within requires near")
		}
		return
	}
	var others []string
	for _, o := range r.GetDevices() {
		if o != d {
			others = append(others, o.GetKind())
		}
	}
	switch {
	case near == d.GetKind():
		c.add(path+".near", `to keep devices of one kind together, use link = "pcie"`, "near cannot name the device's own kind %q", syntax.Clip(near))
	case !slices.Contains(others, near):
		remedy := syntax.DidYouMean(near, others)
		if remedy == "" {
			remedy = fmt.Sprintf("request a %q device too", syntax.Clip(near))
		}
		c.add(path+".near", remedy, "near names device %q, which the task does not request", syntax.Clip(near))
	}
}
