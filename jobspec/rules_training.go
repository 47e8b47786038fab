package jobspec

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file checks gang restarts, checkpoints, arrays, exit codes and dependencies between jobs.

const (
	maxDependsOn       = 256
	maxCheckpointGrace = time.Hour
	// defaultCheckpointGrace matches the default in the schema.
	defaultCheckpointGrace = time.Minute
)

// gangVariables lists the variables that every member of a gang gets.
var gangVariables = []string{"BERTH_ATTEMPT", "BERTH_HOSTFILE", "BERTH_LEADER_ADDR", "BERTH_RANK", "BERTH_RENDEZVOUS_PORT", "BERTH_WORLD_SIZE"}

// training checks the job-level settings.
func (c *checker) training(job *berthv1.Job) {
	if job.GetGangRestart() && !job.GetGang() {
		c.add("gang_restart", "set gang = true next to it", "gang_restart needs a gang")
	}
	c.gangLocality(job, job.GetLocality(), job.GetGang(), job.GetGroups(), "locality")
	if name := job.GetResultGroup(); name != "" {
		switch g := job.GroupNamed(name); {
		case job.GetType() != berthv1.Job_batch:
			c.add("result_group", `set type = "batch"`, "a %s job cannot have a result_group", job.GetType())
		case g == nil:
			c.add("result_group", syntax.DidYouMean(name, c.groups), "the job has no group %q", syntax.Clip(name))
		case groupCount(g) == 0:
			c.add("result_group", "", "group %q has no instances, so it cannot decide the job's result", syntax.Clip(name))
		}
	}
	switch n := len(job.GetDependsOn()); {
	case n > 0 && job.GetType() != berthv1.Job_batch && job.GetType() != berthv1.Job_sysbatch:
		c.add("depends_on", `set type = "batch"`, "a %s job cannot have depends_on", job.GetType())
	case n > maxDependsOn:
		c.add("depends_on", "", "the job has %d dependencies; the limit is %d", n, maxDependsOn)
	case n > 0:
		for i, key := range elementKeysOf(job, "depends_on") {
			name, path := job.GetDependsOn()[i].GetJob(), "depends_on["+key+"].job"
			if c.name(name, "job", path); name == job.GetName() {
				c.add(path, "", "a job cannot depend on itself")
			}
		}
	}
}

// gangLocality checks the requirement, which may be nil, of the gang that consists of some groups.
func (c *checker) gangLocality(job *berthv1.Job, l *berthv1.Locality, gang bool, groups []*berthv1.Group, path string) {
	var size uint32
	for _, g := range groups {
		size += groupCount(g)
	}
	switch {
	case l == nil:
	case !gang:
		c.add(path, `set gang = true next to it, or use a same_property constraint on an attribute such as "topology.switch"`, "locality needs a gang")
	case job.GetScheduler() != "" && job.GetScheduler() != "berth":
		c.add(path, "remove one of them", "an external scheduler does not apply locality")
	case l.GetWait() != nil && l.GetWait().AsDuration() <= 0:
		c.add(path+".wait", "omit it to wait without a limit, or remove the block", "wait must be positive")
	case l.GetSegment() == 0:
	case size%l.GetSegment() != 0:
		c.add(path+".segment", "", "the gang's %d instances are not a multiple of the segment of %d", size, l.GetSegment())
	case len(groups) > 0 && !job.RestartsTogether(groups[0]):
		c.add(path+".segment", "set gang_restart = true", "segments need a gang whose members are replaced together")
	}
}

// groupTraining checks the group-level settings.
func (c *checker) groupTraining(job *berthv1.Job, g *berthv1.Group, path string) {
	switch {
	case !g.GetGangRestart():
	case job.GetGang():
		c.add(path+".gang_restart", "move it next to the job's gang = true", "the whole job is one gang, so a group cannot set gang_restart")
	case !g.GetGang():
		c.add(path+".gang_restart", "set gang = true next to it", "gang_restart needs a gang")
	}
	switch {
	case g.GetGangPreset() == "":
	case !job.IsGang(g):
		c.add(path+".gang_preset", "set gang = true in the group or the job", "gang_preset needs a gang")
	case g.NetworkMode() == berthv1.NetworkNone:
		c.add(path+".gang_preset", "remove mode", `the members of a gang cannot reach each other in network mode "none"`)
	}
	switch {
	case g.GetMaxParallel() == 0:
	case job.GetType() != berthv1.Job_batch:
		c.add(path+".max_parallel", "to limit a rollout, use update { max_parallel }", "only the groups of a batch job can have max_parallel")
	case job.IsGang(g):
		c.add(path+".max_parallel", "remove one of them", "a gang cannot have max_parallel, because its instances run together")
	}
	if g.GetLocality() != nil && job.GetGang() {
		c.add(path+".locality", "move it next to the job's gang = true", "the whole job is one gang, so a group cannot have a locality")
	} else {
		c.gangLocality(job, g.GetLocality(), g.GetGang(), []*berthv1.Group{g}, path+".locality")
	}
	c.checkpoint(job, g, path+".checkpoint")
	c.backup(g, path+".backup")
	c.exitCodes(g.GetReschedule(), path+".reschedule")
}

func (c *checker) checkpoint(job *berthv1.Job, g *berthv1.Group, path string) {
	p := g.GetCheckpoint()
	if p == nil {
		return
	}
	switch s := p.GetSignal(); {
	case s != "" && !slices.Contains(signals, s):
		c.add(path+".signal", syntax.DidYouMean(s, signals), "signal %q is not a known signal", syntax.Clip(s))
	case s == "SIGKILL" || s == "SIGSTOP":
		c.add(path+".signal", `use "SIGUSR1"`, "a task cannot handle %s", s)
	}
	grace := defaultCheckpointGrace
	if p.GetGrace() != nil {
		grace = p.GetGrace().AsDuration()
	}
	switch limit := job.GetMaxRunTime().AsDuration(); {
	case grace <= 0 || grace > maxCheckpointGrace:
		c.add(path+".grace", "", "grace must be longer than 0s and at most 1h, got %s", grace)
	case limit > 0 && grace >= limit:
		c.add(path+".grace", "shorten grace", "grace (%s) must be shorter than max_run_time (%s)", grace, limit)
	}
	for _, t := range g.GetTasks() {
		if t.GetLifecycle() == nil && (t.HasNetworkStack() || t.GetDriver() == "metal") {
			c.add(path, "use kill_timeout to allow time for a shutdown", "task %q uses the driver %q, which cannot deliver a checkpoint signal", t.GetName(), t.GetDriver())
		}
	}
}

func (c *checker) exitCodes(p *berthv1.ReschedulePolicy, path string) {
	invalid := func(code uint32) bool { return code < 1 || code > 255 }
	if i := slices.IndexFunc(p.GetFatalExitCodes(), invalid); i >= 0 {
		c.add(path+".fatal_exit_codes", "use 1 to 255", "invalid exit code %d", p.GetFatalExitCodes()[i])
		return
	}
	if i := slices.IndexFunc(p.GetRetryableExitCodes(), invalid); i >= 0 {
		c.add(path+".retryable_exit_codes", "use 1 to 255", "invalid exit code %d", p.GetRetryableExitCodes()[i])
		return
	}
	var fatal [256]bool
	for _, code := range p.GetFatalExitCodes() {
		fatal[code] = true
	}
	if i := slices.IndexFunc(p.GetRetryableExitCodes(), func(code uint32) bool { return fatal[code] }); i >= 0 {
		c.add(path+".retryable_exit_codes", "remove it from one list", "exit code %d is both fatal and retryable", p.GetRetryableExitCodes()[i])
	}
}

func trainingWarnings(job *berthv1.Job, g *berthv1.Group, where string, warn func(string, ...any)) {
	if mode := g.NetworkMode(); g.GetGangPreset() != "" && mode != berthv1.NetworkHost && mode != berthv1.NetworkTenant && !job.TunnelsGang(g) {
		warn(`%s: %s connects members on arbitrary ports, which network mode %q does not publish; put the whole gang in mode "bridge" or on a tenant network`, where, g.GetGangPreset(), mode)
	}
	declared := slices.ContainsFunc(g.GetNetwork().GetPorts(), func(p *berthv1.Port) bool { return p.GetName() == berthv1.RendezvousPort })
	if g.GetGangPreset() != "" && !slices.Contains([]string{"", "berth"}, job.GetScheduler()) && !declared {
		warn("%s: a job with an external scheduler gets a rendezvous port only if it declares port %q {}", where, berthv1.RendezvousPort)
	}
}

// gangDefaults applies the defaults that give a gang one retry count. Its tasks are not restarted
// in place, and in a job that is one gang, a group inherits the first reschedule block.
func gangDefaults(job *berthv1.Job) {
	first := slices.IndexFunc(job.GetGroups(), func(g *berthv1.Group) bool { return g.GetReschedule() != nil })
	for _, g := range job.GetGroups() {
		if !job.RestartsTogether(g) {
			continue
		}
		if g.Restart == nil {
			g.Restart = &berthv1.RestartPolicy{Attempts: proto.Uint32(0)}
		}
		if g.Reschedule == nil && job.GetGang() && first >= 0 {
			g.Reschedule = proto.CloneOf(job.GetGroups()[first].GetReschedule())
		}
	}
}
