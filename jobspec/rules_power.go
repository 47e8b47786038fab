package jobspec

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// power checks that the VMs of a group with a power block can be stopped.
func (c *checker) power(job *berthv1.Job, g *berthv1.Group, path string) {
	if why := job.PowerObstacle(g); g.GetPower() != nil && why != "" {
		c.add(path, "remove the power block", "the group cannot be stopped: %s", why)
	}
}
