package compose

import (
	"cmp"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// isStack reports whether the project has settings that only Swarm uses, and none that Swarm ignores.
func (c *compose) isStack() (stack bool) {
	for _, n := range c.services.Children {
		if n.Peek("restart") != nil || n.Peek("container_name") != nil || c.mustComplete(n) {
			return false
		}
		for _, name := range []string{"labels", "placement", "update_config", "rollback_config"} {
			stack = stack || len(n.Peek("deploy").Peek(name).Items()) > 0
		}
	}
	return stack
}

// update converts a stack's update_config.
func (c *compose) update(group *translate.Block, n *translate.Node) {
	if !c.swarm || n.Peek("deploy").Peek("update_config") == nil {
		return
	}
	b, config := group.Section("update"), n.Block("deploy").Block("update_config")
	b.SetText("max_parallel", cmp.Or(config.Get("parallelism").Text(), "1"))
	if config.Peek("parallelism").Text() == "0" {
		b.SetText("max_parallel", "100%")
	}
	b.SetText("min_healthy_time", cmp.Or(config.Get("monitor").Text(), "5s"))
	if delay := config.Get("delay"); delay != nil && !translate.IsZeroDuration(delay.Text()) {
		c.Omit(translate.Step, b, delay, "to wait between batches, raise min_healthy_time to %s", delay.Text())
	}
	translate.SkipDefault(config, "order", "stop-first")
	translate.SkipDefault(config, "failure_action", "pause")
	if config.Peek("failure_action").Text() == "rollback" {
		config.Get("failure_action")
		b.SetExpr("auto_revert", "true")
	}
	c.Omit(translate.Info, b, n.Peek("deploy").Peek("rollback_config"), "a rollback uses the update block")
}
