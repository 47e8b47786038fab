package convert

import "cmp"

// isStack reports whether the project has settings that only Swarm uses, and none that Swarm ignores.
func (c *compose) isStack() (stack bool) {
	for _, n := range c.services.children {
		if n.peek("restart") != nil || n.peek("container_name") != nil || c.mustComplete(n) {
			return false
		}
		for _, name := range []string{"labels", "placement", "update_config", "rollback_config"} {
			stack = stack || len(n.peek("deploy").peek(name).items()) > 0
		}
	}
	return stack
}

// update converts a stack's update_config.
func (c *compose) update(group *block, n *node) {
	if !c.swarm || n.peek("deploy").peek("update_config") == nil {
		return
	}
	b, config := group.section("update"), n.block("deploy").block("update_config")
	b.setText("max_parallel", cmp.Or(config.get("parallelism").text(), "1"))
	if config.peek("parallelism").text() == "0" {
		b.setText("max_parallel", "100%")
	}
	b.setText("min_healthy_time", cmp.Or(config.get("monitor").text(), "5s"))
	if delay := config.get("delay"); delay != nil && !isZeroDuration(delay.text()) {
		c.omit(Step, b, delay, "to wait between batches, raise min_healthy_time to %s", delay.text())
	}
	skipDefault(config, "order", "stop-first")
	skipDefault(config, "failure_action", "pause")
	if config.peek("failure_action").text() == "rollback" {
		config.get("failure_action")
		b.setExpr("auto_revert", "true")
	}
	c.omit(Info, b, n.peek("deploy").peek("rollback_config"), "a rollback uses the update block")
}
