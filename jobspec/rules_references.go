package jobspec

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/workload/placeholder"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// taskVariables lists the variables that an agent can set for any task.
var taskVariables = []string{
	"BERTH_ALLOC_DIR", "BERTH_ALLOC_ID", "BERTH_ALLOC_INDEX", "BERTH_ALLOC_IP", "BERTH_ALLOC_IP6", "BERTH_ALLOC_NAME",
	"BERTH_CPUS", "BERTH_CPU_MILLI", "BERTH_GROUP_NAME", "BERTH_IDENTITY_FILE", "BERTH_JOB_NAME", "BERTH_JOB_VERSION",
	"BERTH_MEMORY_MAX_MIB", "BERTH_MEMORY_MIB", "BERTH_NAMESPACE", "BERTH_NODE_ID", "BERTH_NODE_NAME", "BERTH_NODE_POOL",
	"BERTH_REGION", "BERTH_SECRETS_DIR", "BERTH_TASK_DIR", "BERTH_TASK_NAME",
}

// berthVariables returns the BERTH_ variables that a task may get, except those of devices.
func berthVariables(job *berthv1.Job, g *berthv1.Group, t *berthv1.Task) []string {
	names := slices.Clone(taskVariables)
	if job.IsGang(g) {
		names = append(names, gangVariables...)
	}
	for _, p := range job.WithRendezvousPort(g).GetNetwork().GetPorts() {
		for _, prefix := range []string{"BERTH_PORT_", "BERTH_HOST_PORT_", "BERTH_IP_", "BERTH_ADDR_"} {
			names = append(names, prefix+envName(p.GetName()), prefix+p.GetName())
		}
	}
	for _, key := range slices.Concat(job.GetParameters().GetRequired(), job.GetParameters().GetOptional(),
		sortedKeys(job.GetMeta()), sortedKeys(g.GetMeta()), sortedKeys(t.GetMeta())) {
		names = append(names, "BERTH_META_"+envName(key))
	}
	return names
}

// referenceChecker finds the ${...} references of one task that no node can resolve.
type referenceChecker struct {
	*checker
	job   *berthv1.Job
	group *berthv1.Group
	task  *berthv1.Task
	// berth caches berthVariables. Most tasks have no references and never need it.
	berth map[string]bool
}

func (c *checker) references(job *berthv1.Job, g *berthv1.Group, t *berthv1.Task, path string) {
	r := &referenceChecker{checker: c, job: job, group: g, task: t}
	for _, key := range sortedKeys(t.GetEnv()) {
		r.check(t.GetEnv()[key], path+".env["+key+"]", nil)
	}
	r.value(structpb.NewStructValue(t.GetConfig()), path+".config", 0)
	for i, a := range t.GetArtifacts() {
		at := fmt.Sprintf("%s.artifacts[%d]", path, i)
		r.check(a.GetSource(), at+".source", t.GetEnv())
		r.check(a.GetDestination(), at+".destination", t.GetEnv())
	}
	for i, m := range t.GetVolumeMounts() {
		r.check(m.GetDestination(), fmt.Sprintf("%s.volume_mounts[%d].destination", path, i), t.GetEnv())
	}
}

func (r *referenceChecker) value(v *structpb.Value, path string, depth int) {
	if depth > MaxDepth {
		return // already reported
	}
	r.check(v.GetStringValue(), path, r.task.GetEnv())
	for _, item := range v.GetListValue().GetValues() {
		r.value(item, path, depth+1)
	}
	fields := v.GetStructValue().GetFields()
	for _, key := range sortedKeys(fields) {
		r.value(fields[key], join(path, key), depth+1)
	}
}

// check reports the first unresolvable reference in text. env is the part of the task's env that
// the text can refer to.
func (r *referenceChecker) check(text, path string, env map[string]string) {
	if !strings.Contains(text, "${") || len(r.problems) >= maxProblems {
		return
	}
	if r.berth == nil {
		r.berth = map[string]bool{}
		for _, name := range berthVariables(r.job, r.group, r.task) {
			r.berth[name] = true
		}
	}
	_, err := placeholder.Expand(text, func(name string) (string, bool) { return "", r.mayResolve(name, env) })
	var bad *placeholder.Error
	if !errors.As(err, &bad) {
		return
	}
	name := strings.TrimPrefix(bad.Name, "env.")
	remedy := syntax.DidYouMean(name, slices.Concat(slices.Sorted(maps.Keys(r.berth)), sortedKeys(env)))
	if _, set := r.task.GetEnv()[name]; set {
		remedy = "env values cannot refer to each other; use a local"
	} else if remedy == "" && !bad.Unclosed {
		remedy = "declare the port, meta key or env variable that it refers to"
	}
	r.add(path, remedy, "%v", bad)
}

func (r *referenceChecker) mayResolve(name string, env map[string]string) bool {
	variable, isEnv := strings.CutPrefix(name, "env.")
	if !isEnv && !strings.HasPrefix(name, "BERTH_") {
		return !strings.Contains(name, "${") // node attributes are unknown here
	}
	_, set := env[variable]
	// Devices and env templates define variables that the job does not list.
	return set || r.berth[variable] || len(r.task.GetResources().GetDevices()) > 0 ||
		slices.ContainsFunc(r.task.GetTemplates(), func(x *berthv1.Template) bool {
			return x.GetEnv() && (!strings.HasPrefix(variable, "BERTH_") || x.GetSource() != "" || strings.Contains(x.GetData(), variable))
		})
}
