package vm

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// instance is a VM of a job.
type instance struct {
	job   *berthv1.Job
	group *berthv1.Group
	task  *berthv1.Task
	index uint32
	// name is VMInfo.name, and long is its long form.
	name, long string
	// key orders the VMs of a job.
	key string
	// allocs has the IDs of the instance's allocations that have not exited, or else of its last one.
	allocs []string
}

// slot identifies an instance in a job. node is set only in a job that runs on every node.
type slot struct {
	group string
	index uint32
	node  string
}

func onEveryNode(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch
}

func isVM(t *berthv1.Task) bool { return t.GetDriver() == driver }

// declaresVMs reports whether a job without an owner has VMs that exist or can be started.
func declaresVMs(job *berthv1.Job) bool {
	batch := job.GetType() == berthv1.Job_batch || job.GetType() == berthv1.Job_sysbatch
	return slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return slices.ContainsFunc(g.GetTasks(), isVM) }) &&
		job.GetOwner() == "" && !job.IsParent() && (job.GetStatus() != berthv1.Job_dead || !batch && !job.GetPurge())
}

// allocsBySlot returns instance.allocs for each instance of a job.
func allocsBySlot(view *state.View, job *berthv1.Job) map[slot][]string {
	live, last, newest := map[slot][]string{}, map[slot][]string{}, map[slot]uint64{}
	for row := range view.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		at := slot{group: row.Group(), index: row.Index()}
		if onEveryNode(job) {
			at.node = cmp.Or(view.Node(row.NodeID()).GetName(), row.NodeID())
		}
		if !row.Terminal() {
			live[at] = append(live[at], row.ID().String())
		} else if at.node == "" && row.CreateRevision() > newest[at] {
			last[at], newest[at] = []string{row.ID().String()}, row.CreateRevision()
		}
	}
	maps.Copy(last, live)
	return last
}

// instancesOf iterates over a job's VMs by key.
func instancesOf(view *state.View, job *berthv1.Job) iter.Seq[instance] {
	return func(yield func(instance) bool) {
		allocs, total := allocsBySlot(view, job), 0
		vmsOf := func(g *berthv1.Group) []*berthv1.Task {
			tasks := slices.DeleteFunc(slices.Clone(g.GetTasks()), func(t *berthv1.Task) bool { return !isVM(t) })
			slices.SortFunc(tasks, func(a, b *berthv1.Task) int { return cmp.Compare(a.GetName(), b.GetName()) })
			return tasks
		}
		for _, g := range job.GetGroups() {
			total += len(vmsOf(g)) * scheduler.GroupSize(job, g)
		}
		for _, g := range slices.SortedFunc(slices.Values(job.GetGroups()), func(a, b *berthv1.Group) int { return cmp.Compare(a.GetName(), b.GetName()) }) {
			tasks := vmsOf(g)
			if len(tasks) == 0 {
				continue
			}
			for at := range slotsOf(job, g, allocs) {
				for _, t := range tasks {
					i := instance{job: job, group: g, task: t, index: at.index, allocs: allocs[at], key: fmt.Sprintf("%s %010d %s %s", at.group, at.index, at.node, t.GetName())}
					if i.long = instanceName(job.GetName(), at.group, cmp.Or(at.node, strconv.Itoa(int(at.index)))); len(tasks) > 1 {
						i.long += "." + t.GetName()
					}
					if i.name = i.long; total == 1 && !onEveryNode(job) {
						i.name = job.GetName()
					}
					if !yield(i) {
						return
					}
				}
			}
		}
	}
}

func slotsOf(job *berthv1.Job, g *berthv1.Group, allocs map[slot][]string) iter.Seq[slot] {
	if onEveryNode(job) {
		slots := slices.DeleteFunc(slices.Collect(maps.Keys(allocs)), func(at slot) bool { return at.group != g.GetName() })
		slices.SortFunc(slots, func(a, b slot) int { return cmp.Compare(a.node, b.node) })
		return slices.Values(slots)
	}
	return func(yield func(slot) bool) {
		for index := range uint32(scheduler.GroupSize(job, g)) {
			if !yield(slot{group: g.GetName(), index: index}) {
				return
			}
		}
	}
}

// current returns the allocation that is the instance now, or nil, and whether it is being migrated.
func current(view *state.View, ids []string) (best *berthv1.Alloc, migrating bool) {
	rank := func(a *berthv1.Alloc) (n int) {
		for _, better := range []bool{!a.GetCanary(), !a.GetIncoming() || a.Ran(), a.Wanted()} {
			if n <<= 1; better {
				n++
			}
		}
		return n
	}
	for _, id := range ids {
		a := view.Alloc(id)
		migrating = migrating || len(ids) > 1 && a.GetIncoming() && !a.Ran() && a.Wanted()
		if best == nil || cmp.Or(cmp.Compare(rank(a), rank(best)), cmp.Compare(a.GetCreateRevision(), best.GetCreateRevision())) > 0 {
			best = a
		}
	}
	return best, migrating
}

// lastAlloc returns the VM's allocation, which may have exited, or nil.
func (d definition) lastAlloc(view *state.View) (a *berthv1.Alloc) {
	if job := d.storedJob(view); job != nil {
		a, _ = current(view, allocsBySlot(view, job)[slot{group: groupName}])
	}
	return a
}

// alloc returns the VM's allocation unless that has exited, or nil.
func (d definition) alloc(view *state.View) *berthv1.Alloc {
	if a := d.lastAlloc(view); a != nil && !a.Terminal() {
		return a
	}
	return nil
}

// find returns the resource with a name, or else the VM of a job.
func find(view *state.View, namespace, name string) (*berthv1.Resource, instance, error) {
	short := strings.TrimSuffix(name, instanceName("", groupName, "0"))
	if r := view.Resource(vmkind.VM.Ref(namespace, short)); r != nil {
		return r, instance{}, nil
	}
	// The names of jobs and groups may contain dots.
	for end := len(name); end > 0; end = strings.LastIndexByte(name[:end], '.') {
		job := view.Job(namespace, name[:end])
		if !declaresVMs(job) {
			continue
		}
		for i := range instancesOf(view, job) {
			if i.name == name || i.long == name {
				return nil, i, nil
			} else if end == len(name) {
				return nil, instance{}, problem.New(problem.Invalid, "name", "job %q has several VMs", name).WithRemedy("name one, such as %s", i.name)
			}
		}
	}
	return nil, instance{}, problem.New(problem.NotFound, "name", "VM %.80q not found in namespace %q", name, namespace).WithRemedy("see %s", problem.Command("berth vm list"))
}
