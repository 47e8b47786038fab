package securitykind

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CheckJob returns an error if a canonical job exceeds the limits of its namespace.
func CheckJob(l *berthv1.Limits, job *berthv1.Job) error {
	var found []*problem.Error
	checkJob(l, job, func(field, format string, args ...any) {
		found = append(found, problem.New(problem.Denied, "job."+field, "namespace %q %s", job.GetNamespace(), fmt.Sprintf(format, args...)).
			WithRemedy("change the job, or ask an operator to change the namespace's limits"))
	})
	return problem.Join(problem.Denied, "the job exceeds several limits", found)
}

func allows(list []string, value string) bool {
	return len(list) == 0 || slices.Contains(list, "all") || slices.Contains(list, value)
}

// AllowsPool reports whether the limits, which may be nil, allow jobs in a node pool.
func AllowsPool(l *berthv1.Limits, pool string) bool { return allows(l.GetNodePools(), pool) }

func checkJob(l *berthv1.Limits, job *berthv1.Job, refuse func(field, format string, args ...any)) {
	if l.MaxPriority != nil && job.GetPriority() > l.GetMaxPriority() {
		refuse("priority", "allows a priority of at most %d, not %d", l.GetMaxPriority(), job.GetPriority())
	}
	if !allows(l.GetNodePools(), job.GetNodePool()) {
		refuse("node_pool", "allows only the node pools %s, not %q", strings.Join(l.GetNodePools(), ", "), job.GetNodePool())
	}
	tolerates := func(field string, tolerations []*berthv1.Toleration) {
		for _, t := range tolerations {
			if !allows(l.GetTolerations(), t.GetKey()) {
				refuse(field, "allows only tolerations of the taints %s, not %q", strings.Join(l.GetTolerations(), ", "), t.GetKey())
			}
		}
	}
	tolerates("tolerations", job.GetTolerations())
	for _, g := range job.GetGroups() {
		group := "groups[" + g.GetName() + "]"
		tolerates(group+".tolerations", g.GetTolerations())
		checkIsolation(l, g, group, refuse)
		if l.WholeNode != nil && !l.GetWholeNode() && g.GetWholeNode() && g.MetalTask() == nil {
			refuse(group+".whole_node", "does not allow reserving whole nodes")
		}
		if l.BestEffort != nil && !l.GetBestEffort() && g.GetBestEffort() {
			refuse(group+".best_effort", "does not allow best-effort work")
		}
		if n := reservedPorts(g); l.MaxPorts != nil && n > l.GetMaxPorts() {
			refuse(group+".network.ports", "allows at most %d ports for an instance, not %d", l.GetMaxPorts(), n)
		}
		if l.HostNetwork != nil && !l.GetHostNetwork() && g.UsesHostNetwork() {
			refuse(group+".network.mode", `does not allow the network mode "host"`)
		}
		for _, p := range g.GetNetwork().GetPorts() {
			for port := p.GetStatic(); port != 0 && port < p.GetStatic()+max(1, p.GetCount()); port++ {
				if !AllowsPort(l, port) {
					refuse(group+".network.ports["+p.GetName()+"].static", "does not allow static port %d (allowed: %s)", port, strings.Join(l.GetStaticPorts(), ", "))
					break
				}
			}
		}
		for _, t := range g.GetTasks() {
			if t.IsMeshSidecar() { // Berth chooses the program
				continue
			}
			task, r := group+".tasks["+t.GetName()+"]", t.GetResources()
			if !allows(l.GetDrivers(), t.GetDriver()) {
				refuse(task+".driver", "allows only the drivers %s, not %q", strings.Join(l.GetDrivers(), ", "), t.GetDriver())
			}
			if limit := r.GetMemoryMib() * uint64(l.GetMaxMemoryPercent()) / 100; l.MaxMemoryPercent != nil && r.GetMemoryMaxMib() > limit {
				refuse(task+".resources.memory_max", "allows a memory_max of at most %d%% of memory, which is %d MiB", l.GetMaxMemoryPercent(), limit)
			}
			// A value that is not a number, such as a reference to a variable, could expand to anything.
			if v := t.GetConfig().GetFields()["oom_score_adj"]; l.MinOomScoreAdj != nil && (v != nil || t.GetDriver() == "exec") {
				if score, err := strconv.ParseFloat(fmt.Sprint(cmp.Or(v.AsInterface(), 0)), 64); err != nil || score < float64(l.GetMinOomScoreAdj()) {
					refuse(task+".config.oom_score_adj", "needs an oom_score_adj of at least %d", l.GetMinOomScoreAdj())
				}
			}
		}
	}
}

// reservedPorts returns how many of a node's ports an instance of a group reserves.
func reservedPorts(g *berthv1.Group) (n uint32) {
	if len(g.GetNetwork().GetAttachments()) > 0 {
		return 0
	}
	for _, p := range g.GetNetwork().GetPorts() {
		n += max(1, p.GetCount())
	}
	return n
}

// LimitDefaultPriority lowers a canonical job's priority to the limit, if the job that was sent
// specifies none. It does not modify its arguments.
func LimitDefaultPriority(l *berthv1.Limits, job, sent *berthv1.Job) *berthv1.Job {
	if limit := l.GetMaxPriority(); sent.GetPriority() == 0 && limit != 0 && limit < job.GetPriority() {
		job = proto.CloneOf(job)
		job.Priority = limit
	}
	return job
}

// AllowsPreemption reports whether the limits, which may be nil, let jobs preempt.
func AllowsPreemption(l *berthv1.Limits) bool { return l == nil || l.Preempt == nil || l.GetPreempt() }

// LimitPreemption returns a job that does not preempt, if the limits forbid preemption. It does not
// modify its arguments.
func LimitPreemption(l *berthv1.Limits, job *berthv1.Job) *berthv1.Job {
	if !AllowsPreemption(l) {
		job = proto.CloneOf(job)
		job.Preempt = new(false)
	}
	return job
}

// uncountedRuns is the number of finished runs of one parent that do not count as jobs. It covers the
// default retention, so that a parent's own history does not block its next run.
const uncountedRuns = 200

// CountedJobs returns the jobs of a namespace that count towards max_count.
func CountedJobs(jobs iter.Seq[*berthv1.Job]) iter.Seq[*berthv1.Job] {
	return func(yield func(*berthv1.Job) bool) {
		finished := map[string]int{}
		for job := range jobs {
			if job.GetOwner() != "" { // the owner counts instead
				continue
			}
			if job.GetParent() != "" && job.GetStatus() == berthv1.Job_dead {
				if finished[job.GetParent()]++; finished[job.GetParent()] <= uncountedRuns {
					continue
				}
			}
			if !yield(job) {
				return
			}
		}
	}
}
