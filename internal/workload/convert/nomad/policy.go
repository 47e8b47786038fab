package nomad

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

func (c *nomad) isBatch() bool { return c.jobType == "batch" || c.jobType == "sysbatch" }

// restart converts a restart block, merged with the blocks that it inherits from.
func (c *nomad) restart(parent *translate.Block, blocks ...*translate.Node) {
	b := parent.Add("restart", "")
	attempts, interval := "2", "30m"
	if c.isBatch() {
		attempts, interval = "3", "24h"
	}
	b.SetExpr("attempts", attempts)
	b.Set("attempts", translate.Inherited("attempts", blocks...))
	b.SetText("interval", cmp.Or(translate.Inherited("interval", blocks...).Text(), interval))
	delay := cmp.Or(translate.Inherited("delay", blocks...).Text(), "15s")
	b.SetText("delay", delay)
	b.SetText("max_delay", delay) // the delay does not grow
	if mode := translate.Inherited("mode", blocks...); c.str(mode) == "delay" && translate.Inherited("attempts", blocks...).Text() == "0" {
		c.Drop(b, mode, `mode "delay" needs at least one attempt`)
	} else {
		b.Set("mode", mode)
	}
}

func (s *nomadScope) reschedule() {
	if s.runsOnEveryNode() {
		return
	}
	blocks := []*translate.Node{s.group.node.Block("reschedule"), s.job.Block("reschedule")}
	b := s.group.out.Section("reschedule")
	delay, backoff, unlimited := "30s", "exponential", true
	if s.isBatch() {
		delay, backoff, unlimited = "5s", "constant", false
	}
	if n := translate.Inherited("unlimited", blocks...); n != nil {
		unlimited = s.flag(n)
		b.SetExpr("unlimited", map[bool]string{true: "true", false: "false"}[unlimited])
	}
	attempts, interval := translate.Inherited("attempts", blocks...), translate.Inherited("interval", blocks...)
	if !unlimited {
		if !s.isBatch() {
			b.SetExpr("attempts", "0")
		}
		b.Set("attempts", attempts)
	}
	if !translate.IsZeroDuration(interval.Text()) {
		b.Set("interval", interval)
	}
	b.SetText("delay", cmp.Or(translate.Inherited("delay", blocks...).Text(), delay))
	backoff = cmp.Or(s.str(translate.Inherited("delay_function", blocks...)), backoff)
	if maxDelay := translate.Inherited("max_delay", blocks...); backoff != "constant" && !translate.IsZeroDuration(maxDelay.Text()) {
		b.Set("max_delay", maxDelay)
	}
	if backoff != "exponential" {
		b.SetText("backoff", backoff)
	}
}

// update converts the rollout, which Nomad applies to every service even without an update block.
// Berth's defaults within the block are the same.
func (s *nomadScope) update() {
	if s.jobType != "service" && s.jobType != "system" {
		return
	}
	blocks := []*translate.Node{s.group.node.Block("update"), s.job.Block("update")}
	b := s.group.out.Add("update", "")
	if translate.Inherited("max_parallel", blocks...).Text() == "0" { // no deployment: all instances are replaced concurrently
		blocks[0].Ignore()
		blocks[1].Ignore()
		b.SetText("max_parallel", "100%")
		b.SetText("health", "tasks")
		b.SetText("min_healthy_time", "0s")
		return
	}
	b.SetExpr("max_parallel", "1")
	for _, name := range []string{"max_parallel", "min_healthy_time", "healthy_deadline", "progress_deadline", "auto_revert"} {
		b.Set(name, translate.Inherited(name, blocks...))
	}
	if translate.IsZeroDuration(translate.Inherited("progress_deadline", blocks...).Text()) {
		b.SetText("progress_deadline", "0s")
	}
	if health := s.str(translate.Inherited("health_check", blocks...)); health != "checks" {
		b.SetText("health", strings.Replace(health, "task_states", "tasks", 1))
	}
	stagger, canary := translate.Inherited("stagger", blocks...), translate.Inherited("canary", blocks...)
	promote := s.flag(translate.Inherited("auto_promote", blocks...))
	switch hasCanaries := canary != nil && canary.Text() != "0"; {
	case s.jobType == "system": // Nomad applies stagger only to system jobs
		b.SetText("stagger", cmp.Or(stagger.Text(), "30s"))
		if hasCanaries {
			s.Drop(b, canary, "a system job cannot have canaries")
		}
	case hasCanaries:
		b.Set("canary", canary)
		s.group.hasCanaries = true
		if promote {
			b.SetText("promote", "healthy")
		}
	}
}

// migrate converts the pace of drains, which is one instance at a time by default.
func (s *nomadScope) migrate() {
	if s.jobType != "service" {
		return
	}
	blocks, b := []*translate.Node{s.group.node.Block("migrate"), s.job.Block("migrate")}, s.group.out.Section("disruption")
	if parallel, count := translate.Inherited("max_parallel", blocks...), s.group.node.Peek("count"); parallel != nil || count != nil && count.Text() != "1" || s.group.node.Peek("scaling") != nil {
		b.SetText("max_unavailable", cmp.Or(parallel.Text(), "1"))
	}
	update := []*translate.Node{s.group.node.Block("update"), s.job.Block("update")}
	for _, setting := range [][2]string{{"health_check", "checks"}, {"min_healthy_time", "10s"}, {"healthy_deadline", "5m"}} {
		if n := translate.Inherited(setting[0], blocks...); n != nil && n.Text() != cmp.Or(translate.Inherited(setting[0], update...).Text(), setting[1]) {
			s.Omit(translate.KindIf(setting[0] == "health_check"), b, n, "drains use the health settings of the update block")
		}
	}
}
