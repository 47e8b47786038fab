package reconcile

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// Transcript options for resizing:
//
//	node ... [full fixed]   full: resizes do not fit; fixed: the driver cannot resize
//	job ...  [memory=MIB]

func (w *world) limitsOfNode(n *berthv1.Node, o map[string]string) {
	d := &berthv1.DriverInfo{Healthy: true}
	if o["fixed"] == "" {
		d.Capabilities = []string{capabilityUpdate}
	}
	n.Drivers = []*berthv1.DriverInfo{d}
	if w.full == nil {
		w.full = map[string]bool{}
	}
	w.full[n.GetId()] = o["full"] != ""
}

func limitsOf(w *world, g *berthv1.Group, o map[string]string) {
	if o["memory"] != "" {
		g.GetTasks()[0].Resources = &berthv1.Resources{MemoryMib: w.number(o["memory"], 0)}
	}
}
