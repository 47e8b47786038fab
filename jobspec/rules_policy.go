package jobspec

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxParentName leaves space for the suffix of a child's name: ".20060102-150405" or ".deadbeef".
const maxParentName = 63 - len(".20060102-150405")

// launch checks the schedule and parameters blocks.
func (c *checker) launch(job *berthv1.Job) {
	s, p := job.GetSchedule(), job.GetParameters()
	if s == nil && p == nil {
		return
	}
	block := "schedule"
	if s == nil {
		block = "parameters"
	}
	switch {
	case s != nil && p != nil:
		c.add("parameters", "dispatch this job from a separate scheduled job", "a job cannot have both a schedule and parameters")
	case job.GetType() != berthv1.Job_batch && job.GetType() != berthv1.Job_sysbatch:
		c.add(block, `set type = "batch"`, "a %s job cannot have a %s block", job.GetType(), block)
	case len(job.GetName()) > maxParentName:
		c.add("name", "", "the name of a job with a %s block is limited to %d characters, because its runs are named after it", block, maxParentName)
	}
	for i, expression := range s.GetCrons() {
		if err := cron.Check(expression); err != nil {
			c.add(fmt.Sprintf("schedule.crons[%d]", i), `use minute, hour, day, month and weekday fields, such as "30 3 * * 1-5", or a shortcut such as "@daily" or "@every 90s"`,
				"cron expression %q: %s", syntax.Clip(expression), err)
		}
	}
	c.timeZone(s.GetTimeZone(), "schedule.time_zone")
	for _, key := range p.GetOptional() {
		if slices.Contains(p.GetRequired(), key) {
			c.add("parameters.optional", "", "%q is both required and optional", syntax.Clip(key))
		}
	}
}

// groupPolicies checks a group's update, scaling and stateful blocks.
func (c *checker) groupPolicies(job *berthv1.Job, g *berthv1.Group, path string) {
	c.update(job.GetType(), g.GetUpdate(), path+".update")
	c.updateOrder(job, g.GetUpdate(), path+".update.order")
	c.canaries(job, g, path)
	c.standby(job, g, path+".scaling.standby")
	c.power(job, g, path+".power")
	c.bestEffort(job, g, path)
	c.mesh(job, g, path)
	count := g.GetCount()
	if g.Count == nil {
		count = 1
	}
	if s := g.GetScaling(); s != nil {
		switch lowest, highest := s.Range(); {
		case runsOnEveryNode(job.GetType()):
			c.add(path+".scaling", "", "a %s job runs once on every node that fits and cannot be scaled", job.GetType())
		case s.GetMin() > s.GetMax():
			c.add(path+".scaling.min", "", "scaling min %d is greater than max %d", s.GetMin(), s.GetMax())
		case g.Count != nil && (count < lowest || count > highest):
			c.add(path+".count", "", "count %d is outside the scaling range %d to %d", count, lowest, highest)
		default:
			c.autoscaling(job, g, path+".scaling")
		}
	}
	if g.GetStateful() == nil {
		return
	}
	switch {
	case job.GetType() != berthv1.Job_service:
		c.add(path+".stateful", "", "a %s job cannot have stateful groups", job.GetType())
	case g.GetGang() || job.GetGang():
		c.add(path+".stateful", "remove one of them", "a gang cannot be stateful, because its instances start together")
	case g.GetEphemeral() && g.GetStateful().GetStickyDisk():
		c.add(path+".ephemeral", "remove one of them", "ephemeral contradicts stateful.sticky_disk")
	case g.GetStateful().GetRecycle() != nil && !job.KeepsDisks(g.GetName()):
		c.add(path+".stateful.recycle", "set sticky_disk = true", "recycle retains sticky disks, but the group has none")
	}
}

// update checks the update block of a job or group.
func (c *checker) update(t berthv1.Job_Type, u *berthv1.UpdateStrategy, path string) {
	if u == nil {
		return
	}
	if t != berthv1.Job_service && t != berthv1.Job_system {
		c.add(path, "", "a %s job cannot have an update block", t)
		return
	}
	c.share(u.GetMaxParallel(), "max_parallel", path+".max_parallel")
	c.share(u.GetCanary(), "canary", path+".canary")
	c.traffic(u, path+".traffic")
	if n := strings.TrimSuffix(u.GetMaxParallel(), "%"); n == "0" {
		c.add(path+".max_parallel", "to pause a rollout, use berth deployment pause", "max_parallel cannot be 0")
	}
	healthy, deadline, progress := u.GetMinHealthyTime().AsDuration(), u.GetHealthyDeadline().AsDuration(), u.GetProgressDeadline().AsDuration()
	if u.HealthyDeadline != nil && deadline <= healthy {
		c.add(path+".healthy_deadline", "", "healthy_deadline must be longer than min_healthy_time")
	}
	if u.ProgressDeadline != nil && progress > 0 && progress <= deadline {
		c.add(path+".progress_deadline", "set it to 0 to fail the rollout on the first unhealthy instance", "progress_deadline must be longer than healthy_deadline")
	}
}

// updateOrder checks that the services that order a rollout are the job's.
func (c *checker) updateOrder(job *berthv1.Job, u *berthv1.UpdateStrategy, path string) {
	for i, name := range u.GetOrder() {
		declares := func(g *berthv1.Group) bool {
			return slices.ContainsFunc(g.GetServices(), func(s *berthv1.Service) bool { return s.GetName() == name })
		}
		if !slices.ContainsFunc(job.GetGroups(), declares) {
			c.add(path, "declare it with a check that passes for the instances in that role", "the job has no service %q", name)
		} else if slices.Contains(u.GetOrder()[:i], name) {
			c.add(path, "", "service %q is listed twice", name)
		}
	}
}

// canaries checks that the group can run the canaries that its update block requests.
func (c *checker) canaries(job *berthv1.Job, g *berthv1.Group, path string) {
	u, at := g.GetUpdate(), path+".update.canary"
	if u == nil {
		u, at = job.GetUpdate(), path+".update"
	}
	const remedy = `set update { canary = "0" } in the group`
	switch canary := u.GetCanary(); {
	case canary == "" || canary == "0" || canary == "0%":
	case runsOnEveryNode(job.GetType()):
		c.add(at, remedy, "a %s job cannot have canaries, because it runs one instance per node", job.GetType())
	case g.GetStateful() != nil:
		c.add(at, remedy, "a stateful group cannot have canaries, because each index has at most one instance")
	case g.GetGang() || job.GetGang():
		c.add(at, remedy, "a gang cannot have canaries, because its instances run together")
	}
}

// share checks a number of instances or a percentage of the count.
func (c *checker) share(s, field, path string) {
	if s == "" {
		return
	}
	number, percent := strings.CutSuffix(s, "%")
	n, err := strconv.ParseUint(number, 10, 32)
	if err != nil || percent && n > 100 {
		c.add(path, `use a number of instances, such as "1", or a percentage from "0%" to "100%"`,
			"%s %q is neither a number nor a percentage", field, syntax.Clip(s))
	}
}

// lifecycle checks the lifecycle hooks and the leader of a group's tasks.
func (c *checker) lifecycle(g *berthv1.Group, path string) {
	leader, mains := "", 0
	keys := elementKeysOf(g, "tasks")
	for i, t := range g.GetTasks() {
		at := path + ".tasks[" + keys[i] + "]"
		l := t.GetLifecycle()
		if l == nil {
			mains++
		}
		if l.GetHook() == "poststop" && l.GetSidecar() {
			c.add(at+".lifecycle.sidecar", "", "a poststop task cannot be a sidecar")
		}
		if l.GetOrdered() && l.GetHook() != "prestart" {
			c.add(at+".lifecycle.ordered", "", "only a prestart task can be ordered")
		}
		if !t.GetLeader() {
			continue
		}
		switch {
		case l != nil:
			c.add(at+".leader", "", "a %s task cannot be the leader; only a main task can", l.GetHook())
		case leader != "":
			c.add(at+".leader", "", "task %q is already the leader", leader)
		}
		leader = t.GetName()
	}
	if mains == 0 && len(g.GetTasks()) > 0 {
		c.add(path+".tasks", "remove the lifecycle block from one task", "group %q has no main task", g.GetName())
	}
}

// files checks a task's artifacts, templates, identity and payload file.
func (c *checker) files(job *berthv1.Job, t *berthv1.Task, path string) {
	for i, a := range t.GetArtifacts() {
		c.artifact(a, fmt.Sprintf("%s.artifacts[%d]", path, i))
	}
	written := map[string]bool{}
	for i, x := range t.GetTemplates() {
		at := fmt.Sprintf("%s.templates[%d]", path, i)
		c.template(x, at)
		if d := x.GetDestination(); d != "" && written[templateTarget(x)] {
			c.add(at+".destination", "", "two templates write %q", syntax.Clip(d))
		}
		written[templateTarget(x)] = true
	}
	c.identity(t, path+".identity")
	if f := t.GetPayloadFile(); f != "" {
		c.insideTaskDir(f, "payload_file", path+".payload_file")
		if job.GetParameters() == nil && job.GetParent() == "" || job.GetParameters().GetPayload() == "forbidden" {
			c.add(path+".payload_file", "add a parameters block that allows a payload", "payload_file is set, but the job accepts no payload")
		}
	}
}

// insideTaskDir checks that a path stays inside the task directory.
func (c *checker) insideTaskDir(p, field, path string) {
	segments := strings.Split(p, "/")
	if strings.HasPrefix(p, "/") || slices.Contains(segments, "..") || strings.Contains(p, "\x00") {
		c.add(path, `use a relative path, such as "conf/app.conf"`, "%s %q is outside the task directory", field, syntax.Clip(p))
	}
}

func (c *checker) template(t *berthv1.Template, path string) {
	c.destination(t, path+".destination")
	c.insideTaskDir(t.GetSource(), "source", path+".source")
	if (t.GetData() == "") == (t.GetSource() == "") {
		c.add(path+".data", "", "a template needs exactly one of data and source")
	}
	c.templateText(t, path)
	mode := t.GetChangeMode()
	switch {
	case mode == "signal" && t.GetChangeSignal() == "":
		c.add(path+".change_signal", `set change_signal = "SIGHUP"`, `change_mode "signal" needs a change_signal`)
	case mode == "script" && len(t.GetChangeScript()) == 0:
		c.add(path+".change_script", "", `change_mode "script" needs a change_script`)
	}
	if s := t.GetChangeSignal(); s != "" && !slices.Contains(signals, s) {
		c.add(path+".change_signal", syntax.DidYouMean(s, signals), "change_signal %q is not a known signal", syntax.Clip(s))
	}
	if p := t.GetPerms(); p != "" {
		if n, err := strconv.ParseUint(p, 8, 32); err != nil || n > 0o7777 {
			c.add(path+".perms", `use octal digits, such as "0644"`, "invalid perms %q", syntax.Clip(p))
		}
	}
	if o := t.GetOwner(); o != "" && (slices.Contains(strings.Split(o, ":"), "") || strings.Count(o, ":") > 1) {
		c.add(path+".owner", `use "user" or "user:group"`, "invalid owner %q", syntax.Clip(o))
	}
	if l := t.GetLeftDelimiter(); l != "" && l == t.GetRightDelimiter() {
		c.add(path+".right_delimiter", "", "both delimiters are %q", syntax.Clip(l))
	}
}
