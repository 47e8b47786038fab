package daemon

import "github.com/berthd/berth/agent"

// conditions returns the agent's settings for node conditions. A development cluster has no other
// node to place work on, so its built-in conditions are only reported.
func (d *daemon) conditions() *agent.Conditions {
	c := d.cfg.Agent.Conditions
	settings := &agent.Conditions{Root: c.Root, Interval: c.Interval, Paths: c.Paths, Uplinks: c.Uplinks, ReportOnly: d.opts.Dev}
	for _, check := range c.Checks {
		settings.Checks = append(settings.Checks, agent.ConditionCheck(check))
	}
	return settings
}
