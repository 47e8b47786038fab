package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// mustComplete reports whether another service waits for n to exit successfully.
func (c *compose) mustComplete(n *translate.Node) bool {
	return c.awaited[awaitedCondition{n.Name, types.ServiceConditionCompletedSuccessfully}]
}

// restart fills a restart block, and reports whether the service is restarted without limit.
// By default, Compose never restarts a service, and Swarm always does.
func (c *compose) restart(b *translate.Block, n *translate.Node) (unlimited bool) {
	policy := n.Block("deploy").Block("restart_policy")
	condition, limit, _ := strings.Cut(n.Get("restart").Text(), ":")
	if policy != nil {
		condition, limit = cmp.Or(policy.Get("condition").Text(), "any"), policy.Get("max_attempts").Text()
		b.Set("delay", policy.Get("delay"))
		c.Omit(translate.Info, b, policy.Peek("window"), "only Swarm uses it")
	}
	if condition == "" && c.swarm {
		condition = "any"
		c.Once(translate.Info, b, n, "the file has settings that only Swarm uses, so services without a restart policy are always restarted, as in Swarm")
	}
	always := slices.Contains([]string{"always", "unless-stopped", "any"}, condition)
	if !always || c.mustComplete(n) {
		b.SetText("on", "failure")
	}
	switch {
	case !always && condition != "on-failure":
		if !slices.Contains([]string{"", "no", "none", "false"}, condition) {
			c.Note(b, n, "the restart policy %q is unknown, so the service is not restarted", condition)
		}
		b.SetExpr("attempts", "0")
		return false
	case limit != "" && limit != "0":
		b.SetText("attempts", limit)
		b.SetText("interval", "365d")
		return false
	}
	b.SetExpr("attempts", "20") // more than the default backoff allows per interval
	b.SetText("mode", "delay")
	return true
}

// healthService returns the name of the Berth service that has the health check of a Compose service.
func (c *compose) healthService(name string) string {
	return fmt.Sprintf("%s-%s-health", translate.ValidName(c.name, 20), translate.ValidName(translate.DNSLabel(name), 34))
}

// hasCheck reports whether a service has a health check of its own, or needs its image's.
func (c *compose) hasCheck(n *translate.Node) bool {
	check := c.project.Services[n.Name].HealthCheck
	if check == nil {
		return c.awaited[awaitedCondition{n.Name, types.ServiceConditionHealthy}]
	}
	return !check.Disable && (len(check.Test) == 0 || check.Test[0] != "NONE")
}

func (c *compose) health(g *composeGroup, n *translate.Node, task string) {
	health := n.Block("healthcheck")
	if !c.hasCheck(n) {
		health.Ignore()
		c.autoheal(g, nil, n)
		return
	}
	service := g.out.Add("service", c.healthService(n.Name))
	test := health.Texts("test")
	if len(test) > 1 && test[0] == "CMD-SHELL" {
		test = []string{"CMD", "/bin/sh", "-c", strings.Join(test[1:], " ")}
	}
	b := service.Add("check", "script")
	if len(test) > 1 {
		b.SetList("command", test[1:])
		b.SetText("interval", "30s")
		b.SetText("timeout", "30s")
	} else {
		b.Label = "image"
		b.SetText("type", "image")
	}
	b.SetText("task", task)
	c.autoheal(g, b, n)
	for _, name := range []string{"interval", "timeout", "start_period"} {
		if d := health.Get(name); !translate.IsZeroDuration(d.Text()) { // 0 selects the default
			b.Set(name, d)
		}
	}
	if retries := amount(health.Get("retries")); retries > 0 {
		b.SetExpr("failure_threshold", fmt.Sprintf("%.0f", min(retries, 1000)))
	}
	health.Get("start_interval") // a check runs every second until it has passed
}

// dependencies converts depends_on. wait_for covers starting and completing. It returns the
// template actions that wait for health checks, and for anything that a sidecar depends on.
func (c *compose) dependencies(g *composeGroup, n *translate.Node) (waits []string) {
	waitFor := map[*composeGroup]*translate.Block{}
	for _, d := range n.Block("depends_on").Items() {
		other, condition := c.services.Peek(d.Name), d.Peek("condition").Text()
		if d.Ignore(); other == nil {
			continue // optional and not active
		}
		c.dependencyOptions(g, n, d)
		healthy, completed := condition == types.ServiceConditionHealthy, condition == types.ServiceConditionCompletedSuccessfully
		if healthy && c.hasCheck(other) {
			waits = append(waits, fmt.Sprintf("{{ if service %q }}{{ end }}", c.healthService(d.Name)))
		}
		switch group := c.groups[d.Name]; {
		case group == g:
		case g.owner != n && completed:
			c.Drop(g.out, d, "a service in another service's network cannot wait for %s to complete", d.Name)
		case g.owner != n:
			waits = append(waits, fmt.Sprintf("{{ if service %q %q }}{{ end }}", c.name, group.owner.Name))
		default:
			if waitFor[group] == nil {
				waitFor[group] = g.out.Add("wait_for", group.out.Label)
			}
			if completed {
				waitFor[group].SetText("condition", "completed")
			}
		}
	}
	return waits
}

// dependencyOptions reports the options of a dependency that have no equivalent.
func (c *compose) dependencyOptions(g *composeGroup, n, d *translate.Node) {
	service := c.project.Services[n.Name]
	implied := service.NetworkMode == types.ServicePrefix+d.Name || slices.ContainsFunc(service.Links, func(link string) bool {
		name, _, _ := strings.Cut(link, ":")
		return name == d.Name
	})
	dependency := service.DependsOn[d.Name]
	if dependency.Restart && !implied {
		c.Remark(translate.Step, g.out, d, "after you update or restart %s, run: berth job restart -group %s %s", d.Name, g.out.Label, c.name)
	}
	if !dependency.Required && dependency.Condition != types.ServiceConditionStarted {
		c.Note(g.out, d, "%s does not start if %s fails, although the dependency is optional", n.Name, d.Name)
	}
}

// waitInTemplate delays a task with a template, which renders once each service has a ready instance.
func waitInTemplate(task *translate.Block, waits []string) {
	if len(waits) > 0 {
		b := task.Add("template", "")
		b.SetText("destination", "depends_on")
		b.SetText("change_mode", "none")
		b.SetText("data", strings.Join(waits, ""))
	}
}
