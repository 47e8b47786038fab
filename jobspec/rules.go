package jobspec

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec/internal/schema"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// namePattern restricts names, because they appear in paths, file names, environment variables and
// URLs.
var namePattern = resource.Pattern(`^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$`)

const nameRule = `at most 63 letters, digits, "-", "_" and ".", starting and ending with a letter or digit`

// architectures are the GOARCH names of Linux.
var architectures = []string{
	"386", "amd64", "arm", "arm64", "loong64", "mips", "mips64", "mips64le", "mipsle",
	"ppc64", "ppc64le", "riscv64", "s390x",
}

// signals lists the signals that a spec can name.
var signals = []string{
	"SIGABRT", "SIGALRM", "SIGCHLD", "SIGCONT", "SIGFPE", "SIGHUP", "SIGILL", "SIGINT", "SIGIO",
	"SIGKILL", "SIGPIPE", "SIGPROF", "SIGPWR", "SIGQUIT", "SIGSEGV", "SIGSTOP", "SIGSYS",
	"SIGTERM", "SIGTRAP", "SIGTSTP", "SIGTTIN", "SIGTTOU", "SIGURG", "SIGUSR1", "SIGUSR2",
	"SIGVTALRM", "SIGWINCH", "SIGXCPU", "SIGXFSZ",
}

// runsOnEveryNode reports whether jobs of type t run on every eligible node.
func runsOnEveryNode(t berthv1.Job_Type) bool {
	return t == berthv1.Job_system || t == berthv1.Job_sysbatch
}

func (c *checker) name(s, kind, path string) {
	if s != "" && !namePattern.MatchString(s) {
		c.add(path, "use "+nameRule, "invalid %s name %q", kind, syntax.Clip(s))
	}
}

func (c *checker) job(job *berthv1.Job) {
	c.name(job.GetName(), "job", "name")
	c.name(job.GetNamespace(), "namespace", "namespace")
	c.name(job.GetNodePool(), "node_pool", "node_pool")
	for _, arch := range job.GetArch() {
		c.arch(arch, "arch", "arch")
	}
	for _, g := range job.GetGroups() {
		c.groups = append(c.groups, g.GetName())
	}
	c.placement(job)
	c.launch(job)
	c.runTime(job)
	c.training(job)
	c.session(job)
	c.update(job.GetType(), job.GetUpdate(), "update")
	c.updateOrder(job, job.GetUpdate(), "update.order")
	c.keys(job.GetMeta(), "meta")
	c.constraints(job.GetConstraints(), "", true)
	c.affinities(job.GetAffinities(), "")
	c.spreads(job.GetSpreads(), "")
	tasks := 0
	keys := elementKeysOf(job, "groups")
	for i, g := range job.GetGroups() {
		c.group(job, g, "groups["+keys[i]+"]")
		tasks += len(g.GetTasks())
	}
	c.waitCycles(job)
	if tasks > MaxTasks {
		c.add("groups", "", "the job has %d tasks; the limit is %d", tasks, MaxTasks)
	}
}

func (c *checker) group(job *berthv1.Job, g *berthv1.Group, path string) {
	c.name(g.GetName(), "group", path+".name")
	if runsOnEveryNode(job.GetType()) {
		hint := fmt.Sprintf("a %s job runs once on every node that fits", job.GetType())
		if g.Count != nil {
			c.add(path+".count", hint+"; remove count", "a %s job cannot have a count", job.GetType())
		}
		if g.GetGang() {
			c.add(path+".gang", hint, "a %s job cannot be a gang", job.GetType())
		}
		if g.GetReschedule() != nil {
			c.add(path+".reschedule", hint+"; use a restart block instead", "a %s job cannot be rescheduled", job.GetType())
		}
	}
	c.keys(g.GetMeta(), path+".meta")
	c.constraints(g.GetConstraints(), path, true)
	c.affinities(g.GetAffinities(), path)
	c.spreads(g.GetSpreads(), path)
	c.groupPlacement(g, path)
	c.restart(g.GetRestart(), path+".restart")
	c.reschedule(g.GetReschedule(), path+".reschedule")
	c.network(g, path)
	c.attachments(job, g, path)
	c.groupPolicies(job, g, path)
	c.groupTraining(job, g, path)
	c.services(job, g, path)
	c.lifecycle(g, path)
	c.completion(job, g, path)
	c.waits(job, g, path)
	c.volumes(job, g, path)
	c.userNamespace(g, path)
	keys := elementKeysOf(g, "tasks")
	for i, t := range g.GetTasks() {
		at := path + ".tasks[" + keys[i] + "]"
		c.task(job, t, at)
		c.references(job, g, t, at)
	}
}

func (c *checker) task(job *berthv1.Job, t *berthv1.Task, path string) {
	c.name(t.GetName(), "task", path+".name")
	c.name(t.GetDriver(), "driver", path+".driver")
	c.keys(t.GetMeta(), path+".meta")
	c.constraints(t.GetConstraints(), path, false)
	c.restart(t.GetRestart(), path+".restart")
	c.resources(t.GetResources(), path+".resources")
	c.files(job, t, path)
	if check := driverRules[t.GetDriver()].check; check != nil {
		check(c, job, t, path)
	}
	for _, key := range sortedKeys(t.GetEnv()) {
		at := path + ".env[" + key + "]"
		switch {
		case strings.ContainsAny(key, "=\x00"):
			c.add(at, "", "invalid environment variable name %q", syntax.Clip(key))
		case strings.HasPrefix(key, "BERTH_"):
			c.add(at, "the prefix BERTH_ is reserved", "%s cannot be set by a spec", syntax.Clip(key))
		case strings.Contains(t.GetEnv()[key], "\x00"):
			c.add(at, "", "%s contains a NUL byte", syntax.Clip(key))
		}
	}
	if s := t.GetKillSignal(); s != "" && !slices.Contains(signals, s) {
		c.add(path+".kill_signal", syntax.DidYouMean(s, signals), "kill_signal %q is not a known signal", syntax.Clip(s))
	}
	if u := t.GetUser(); strings.Count(u, ":") > 1 || strings.ContainsAny(u, " \t\n/\x00") || len(u) > 128 {
		c.add(path+".user", `use "user" or "user:group"`, "invalid user %q", syntax.Clip(u))
	}
}

// keys checks meta keys, which become names of environment variables.
func (c *checker) keys(meta map[string]string, path string) {
	for _, key := range sortedKeys(meta) {
		if strings.ContainsAny(key, "=\x00\n") {
			c.add(path+"["+key+"]", "", "invalid meta key %q", syntax.Clip(key))
		}
	}
}

func (c *checker) restart(p *berthv1.RestartPolicy, path string) {
	if p == nil {
		return
	}
	c.interval(p.Interval, "restart", path)
	if p.Attempts != nil && p.GetAttempts() == 0 && p.GetMode() == "delay" {
		c.add(path+".mode", `set attempts above 0, or mode = "fail"`, `restart mode "delay" needs at least one attempt`)
	}
	c.delays(p.GetDelay(), p.GetMaxDelay(), "restart", path)
}

func (c *checker) interval(d *durationpb.Duration, block, path string) {
	if d != nil && d.AsDuration() == 0 {
		c.add(path+".interval", "", "the interval of %s cannot be 0", block)
	}
}

// delays checks that the initial delay does not exceed the maximum.
func (c *checker) delays(delay, maxDelay *durationpb.Duration, block, path string) {
	if maxDelay != nil && delay.AsDuration() > maxDelay.AsDuration() {
		c.add(path+".max_delay", "", "the max_delay of %s is shorter than its delay", block)
	}
}

func (c *checker) reschedule(p *berthv1.ReschedulePolicy, path string) {
	if p == nil {
		return
	}
	if p.GetUnlimited() && p.GetAttempts() > 0 {
		c.add(path+".attempts", "remove one of them", "reschedule sets both attempts and unlimited")
	}
	c.interval(p.Interval, "reschedule", path)
	c.delays(p.GetDelay(), p.GetMaxDelay(), "reschedule", path)
}

// envName converts a name for use in an environment variable's name.
func envName(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return r - 'a' + 'A'
		case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
			return r
		}
		return '_'
	}, s)
}

// defaultMemory is a task's default memory in MiB.
var defaultMemory = sync.OnceValue(func() uint64 {
	return schema.Of((&berthv1.Resources{}).ProtoReflect().Descriptor()).Lookup("memory").Default.Uint()
})

func (c *checker) resources(r *berthv1.Resources, path string) {
	if r.GetCores() > 0 && r.GetCpuMilli() > 0 {
		c.add(path+".cpu_milli", "use cores for exclusive cores, or cpu for a share of the shared cores", "cpu and cores cannot both be set")
	}
	memory := r.GetMemoryMib()
	if memory == 0 {
		memory = defaultMemory()
	}
	if m := r.GetMemoryMaxMib(); m > 0 && m < memory {
		c.add(path+".memory_max_mib", "", "memory_max is less than memory")
	}
	for i, h := range r.GetHugepages() {
		if k := h.GetSizeKib(); k != 0 && (k&(k-1) != 0 || k < 64 || k > 16<<20) {
			at := path + ".hugepages[" + elementKeysOf(r, "hugepages")[i] + "]"
			c.add(at+".size_kib", `most hosts support "2MiB" and "1GiB"`, "unsupported hugepage size")
		}
	}
	for i, d := range r.GetDevices() {
		at := path + ".devices[" + elementKeysOf(r, "devices")[i] + "]"
		c.name(d.GetKind(), "device", at+".kind")
		if s := d.GetShareMilli(); s > 0 && s < 1000 {
			if d.GetCount() > 1 {
				c.add(at+".share_milli", "", "share applies to a single device, but count is %d", d.GetCount())
			}
			if d.GetProfile() != "" {
				c.add(at+".share_milli", "remove one of them", "profile and share cannot both be set")
			}
			if d.GetLink() != "" {
				c.add(at+".link", "remove link, or request whole devices", "link cannot be combined with share")
			}
		}
		c.deviceAttachment(d, at)
		c.locality(r, d, at)
		c.constraints(d.GetConstraints(), at, false)
	}
}
