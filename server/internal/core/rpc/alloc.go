package rpc

import (
	"context"
	"regexp"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RequestAlloc sends a request to the allocation's agent and returns the single response.
func (b *Backend) RequestAlloc(ctx context.Context, allocID, task *string, tasks TaskRule, order *berthv1.StreamOrder) (*berthv1.StreamFrame, error) {
	var response *berthv1.StreamFrame
	err := b.FollowAlloc(ctx, allocID, task, tasks, order, func(f *berthv1.StreamFrame) error {
		response = f
		return nil
	})
	return response, err
}

// FollowAlloc sends a request to the allocation's agent and calls onFrame for each response.
func (b *Backend) FollowAlloc(ctx context.Context, allocID, task *string, tasks TaskRule, order *berthv1.StreamOrder, onFrame func(*berthv1.StreamFrame) error) error {
	agent, err := b.OpenAlloc(ctx, allocID, task, tasks, order)
	if err != nil {
		return err
	}
	defer agent.Close()
	return Drain(ctx, agent, onFrame)
}

// TaskRule defines the meaning of an empty task name.
type TaskRule bool

// The task rules.
const (
	EveryTask TaskRule = false
	OneTask   TaskRule = true // the group must have exactly one task
)

// OpenAlloc resolves the allocation and task, writes them into the request, and has the agent open the
// stream.
func (b *Backend) OpenAlloc(ctx context.Context, allocID, task *string, tasks TaskRule, order *berthv1.StreamOrder) (Stream, error) {
	alloc, job, node, err := b.Locate(ctx, *allocID)
	if err != nil {
		return nil, err
	}
	*allocID = alloc.GetId()
	if task != nil {
		if *task, err = chooseTask(alloc, job, *task, tasks); err != nil {
			return nil, err
		}
	}
	if s := node.GetStatus(); s == berthv1.Node_down || s == berthv1.Node_disconnected || s == berthv1.Node_asleep {
		return nil, problem.New(problem.Unavailable, "alloc_id", "the allocation's node %s is %s", node.GetName(), node.GetStatus()).
			WithRemedy("run berth node status %s for details", node.GetName())
	}
	if task != nil {
		if err := CheckCapability(job, alloc, node, *task, order); err != nil {
			return nil, err
		}
	}
	return b.Open(ctx, alloc.GetNodeId(), order)
}

// Locate returns an allocation with its job version and its node, which may be nil. It asks the
// leader if this server does not know the allocation yet.
func (b *Backend) Locate(ctx context.Context, idPrefix string) (*berthv1.Alloc, *berthv1.Job, *berthv1.Node, error) {
	view := b.Store.View()
	alloc, err := Allocs.Find(view, idPrefix)
	if problem.Is(err, problem.NotFound) && !b.Leadership.IsLeader() {
		if remote, asked, remoteErr := b.LeaderAlloc(ctx, idPrefix); asked {
			alloc, err = remote, remoteErr
		}
	}
	if err != nil {
		return nil, nil, nil, err
	}
	return alloc, JobOfAlloc(view, alloc), view.Node(alloc.GetNodeId()), nil
}

// LocateTask is like Locate, and also validates *task or sets it to the group's only task.
func (b *Backend) LocateTask(ctx context.Context, idPrefix string, task *string) (*berthv1.Alloc, *berthv1.Job, *berthv1.Node, error) {
	alloc, job, node, err := b.Locate(ctx, idPrefix)
	if err == nil {
		*task, err = chooseTask(alloc, job, *task, OneTask)
	}
	return alloc, job, node, err
}

// chooseTask validates a task name or defaults to the only task other than the mesh's sidecar. If the
// job version is no longer stored, the agent decides.
func chooseTask(alloc *berthv1.Alloc, job *berthv1.Job, task string, tasks TaskRule) (string, error) {
	var names []string
	for _, g := range job.GetGroups() {
		if g.GetName() != alloc.GetGroup() {
			continue
		}
		for _, t := range g.GetTasks() {
			if t.GetName() == task {
				return task, nil
			}
			if !t.IsMeshSidecar() {
				names = append(names, t.GetName())
			}
		}
	}
	switch {
	case len(names) == 0, task == "" && tasks == EveryTask:
		return task, nil
	case task == "" && len(names) == 1:
		return names[0], nil
	case task == "":
		return "", problem.New(problem.Invalid, "task", "allocation %s has several tasks", alloc.Name()).WithRemedy("specify %s", OrList(names))
	}
	return "", problem.New(problem.NotFound, "task", "allocation %s has no task %q", alloc.Name(), task).WithRemedy("use %s", OrList(names))
}

// CheckCapability rejects a request if the node reports that the task's driver lacks the needed
// capability.
func CheckCapability(job *berthv1.Job, alloc *berthv1.Alloc, node *berthv1.Node, task string, order *berthv1.StreamOrder) error {
	needed := berthv1.CapabilitiesFor(order)
	driver := driverOf(job, alloc, task)
	if len(needed) == 0 || driver == "" {
		return nil
	}
	for _, d := range node.GetDrivers() {
		if d.GetName() != driver {
			continue
		}
		if slices.ContainsFunc(needed, func(c string) bool { return slices.Contains(d.GetCapabilities(), c) }) {
			return nil
		}
		return problem.New(problem.Unsupported, "task", "task %q uses the driver %q, which does not support %s on node %s", task, driver, OrList(needed), node.GetName()).
			WithRemedy("run berth node status %s to list the capabilities of the node's drivers", node.GetName())
	}
	return nil
}

func driverOf(job *berthv1.Job, alloc *berthv1.Alloc, task string) string {
	for _, g := range job.GetGroups() {
		if g.GetName() != alloc.GetGroup() {
			continue
		}
		for _, t := range g.GetTasks() {
			if t.GetName() == task {
				return t.GetDriver()
			}
		}
	}
	return ""
}

var snapshotName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// CheckSnapshotName validates the name of a VM's snapshot.
func CheckSnapshotName(name string) error {
	if snapshotName.MatchString(name) {
		return nil
	}
	return problem.New(problem.Invalid, "name", "invalid snapshot name %q", name).
		WithRemedy("use 1 to 63 letters, digits, dots, hyphens and underscores, beginning with a letter or digit")
}
