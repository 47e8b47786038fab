package jobspec

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// standby checks that a group can run standby instances next to its active ones.
func (c *checker) standby(job *berthv1.Job, g *berthv1.Group, path string) {
	if g.GetScaling().GetStandby() == 0 {
		return
	}
	if why := job.StandbyObstacle(g); why != "" {
		c.add(path, "remove standby", "the group cannot have standby instances: %s", why)
		return
	}
	for _, a := range g.GetNetwork().GetAttachments() {
		if a.IsFixed() {
			c.add(path, "remove standby, or the fixed addresses", "a standby instance cannot take over a fixed address on network %q", a.GetNetwork())
		}
	}
	size := uint64(highestCount(g)) + uint64(g.GetScaling().GetStandby())
	for _, v := range g.GetVolumes() {
		switch {
		case v.GetPerInstance() != nil && size > maxInstanceVolumes:
			c.add(path, "lower max or standby", "a group with per_instance volumes can have at most %d instances, including those on standby", maxInstanceVolumes)
		case v.GetPerInstance() == nil && v.GetType() != berthv1.VolumeHost && v.Grant("").GetAccess() == berthv1.AccessSingleWriter:
			c.add(path, `remove standby, or set the volume's access to "shared"`, "volume %q has a single writer, so a standby instance could not start", v.GetName())
		}
	}
}
