package convert

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// mustComplete reports whether another service waits for n to exit successfully.
func (c *compose) mustComplete(n *node) bool {
	return c.awaited[awaitedCondition{n.name, types.ServiceConditionCompletedSuccessfully}]
}

// restart fills a restart block, and reports whether the service is restarted without limit.
// By default, Compose never restarts a service, and Swarm always does.
func (c *compose) restart(b *block, n *node) (unlimited bool) {
	policy := n.block("deploy").block("restart_policy")
	condition, limit, _ := strings.Cut(n.get("restart").text(), ":")
	if policy != nil {
		condition, limit = cmp.Or(policy.get("condition").text(), "any"), policy.get("max_attempts").text()
		b.set("delay", policy.get("delay"))
		c.omit(Info, b, policy.peek("window"), "only Swarm uses it")
	}
	if condition == "" && c.swarm {
		condition = "any"
		c.once(Info, b, n, "the file has settings that only Swarm uses, so services without a restart policy are always restarted, as in Swarm")
	}
	always := slices.Contains([]string{"always", "unless-stopped", "any"}, condition)
	if !always || c.mustComplete(n) {
		b.setText("on", "failure")
	}
	switch {
	case !always && condition != "on-failure":
		if !slices.Contains([]string{"", "no", "none", "false"}, condition) {
			c.note(b, n, "the restart policy %q is unknown, so the service is not restarted", condition)
		}
		b.setExpr("attempts", "0")
		return false
	case limit != "" && limit != "0":
		b.setText("attempts", limit)
		b.setText("interval", "365d")
		return false
	}
	b.setExpr("attempts", "20") // more than the default backoff allows per interval
	b.setText("mode", "delay")
	return true
}

// healthService returns the name of the Berth service that has the health check of a Compose service.
func (c *compose) healthService(name string) string {
	return fmt.Sprintf("%s-%s-health", validName(c.name, 20), validName(dnsLabel(name), 34))
}

// hasCheck reports whether a service has a health check of its own, or needs its image's.
func (c *compose) hasCheck(n *node) bool {
	check := c.project.Services[n.name].HealthCheck
	if check == nil {
		return c.awaited[awaitedCondition{n.name, types.ServiceConditionHealthy}]
	}
	return !check.Disable && (len(check.Test) == 0 || check.Test[0] != "NONE")
}

func (c *compose) health(g *composeGroup, n *node, task string) {
	health := n.block("healthcheck")
	if !c.hasCheck(n) {
		health.ignore()
		c.autoheal(g, nil, n)
		return
	}
	service := g.out.add("service", c.healthService(n.name))
	test := health.texts("test")
	if len(test) > 1 && test[0] == "CMD-SHELL" {
		test = []string{"CMD", "/bin/sh", "-c", strings.Join(test[1:], " ")}
	}
	b := service.add("check", "script")
	if len(test) > 1 {
		b.setList("command", test[1:])
		b.setText("interval", "30s")
		b.setText("timeout", "30s")
	} else {
		b.label = "image"
		b.setText("type", "image")
	}
	b.setText("task", task)
	c.autoheal(g, b, n)
	for _, name := range []string{"interval", "timeout", "start_period"} {
		if d := health.get(name); !isZeroDuration(d.text()) { // 0 selects the default
			b.set(name, d)
		}
	}
	if retries := amount(health.get("retries")); retries > 0 {
		b.setExpr("failure_threshold", fmt.Sprintf("%.0f", min(retries, 1000)))
	}
	health.get("start_interval") // a check runs every second until it has passed
}

// dependencies converts depends_on. wait_for covers starting and completing. It returns the
// template actions that wait for health checks, and for anything that a sidecar depends on.
func (c *compose) dependencies(g *composeGroup, n *node) (waits []string) {
	waitFor := map[*composeGroup]*block{}
	for _, d := range n.block("depends_on").items() {
		other, condition := c.services.peek(d.name), d.peek("condition").text()
		if d.ignore(); other == nil {
			continue // optional and not active
		}
		c.dependencyOptions(g, n, d)
		healthy, completed := condition == types.ServiceConditionHealthy, condition == types.ServiceConditionCompletedSuccessfully
		if healthy && c.hasCheck(other) {
			waits = append(waits, fmt.Sprintf("{{ if service %q }}{{ end }}", c.healthService(d.name)))
		}
		switch group := c.groups[d.name]; {
		case group == g:
		case g.owner != n && completed:
			c.drop(g.out, d, "a service in another service's network cannot wait for %s to complete", d.name)
		case g.owner != n:
			waits = append(waits, fmt.Sprintf("{{ if service %q %q }}{{ end }}", c.name, group.owner.name))
		default:
			if waitFor[group] == nil {
				waitFor[group] = g.out.add("wait_for", group.out.label)
			}
			if completed {
				waitFor[group].setText("condition", "completed")
			}
		}
	}
	return waits
}

// dependencyOptions reports the options of a dependency that have no equivalent.
func (c *compose) dependencyOptions(g *composeGroup, n, d *node) {
	service := c.project.Services[n.name]
	implied := service.NetworkMode == types.ServicePrefix+d.name || slices.ContainsFunc(service.Links, func(link string) bool {
		name, _, _ := strings.Cut(link, ":")
		return name == d.name
	})
	dependency := service.DependsOn[d.name]
	if dependency.Restart && !implied {
		c.remark(Step, g.out, d, "after you update or restart %s, run: berth job restart -group %s %s", d.name, g.out.label, c.name)
	}
	if !dependency.Required && dependency.Condition != types.ServiceConditionStarted {
		c.note(g.out, d, "%s does not start if %s fails, although the dependency is optional", n.name, d.name)
	}
}

// waitInTemplate delays a task with a template, which renders once each service has a ready instance.
func waitInTemplate(task *block, waits []string) {
	if len(waits) > 0 {
		b := task.add("template", "")
		b.setText("destination", "depends_on")
		b.setText("change_mode", "none")
		b.setText("data", strings.Join(waits, ""))
	}
}
