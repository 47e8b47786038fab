package api

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/varuse"
)

// resourcesReading iterates over the resources that name a variable. It yields a description of each
// that the caller may see.
func resourcesReading(ctx context.Context, view *state.View, v *berthv1.Variable) iter.Seq2[string, resource.Variable] {
	return func(yield func(string, resource.Variable) bool) {
		for _, kind := range resource.Kinds() {
			for r := range view.Resources(kind.About().Name, kind.About().Ref(v.GetNamespace(), v.GetNamespace()).GetNamespace()) {
				for _, use := range kind.Reads(r) {
					if use.Namespace != v.GetNamespace() || use.Name != v.GetName() || r.GetDeleteTime() != nil {
						continue
					}
					user := fmt.Sprintf("%s %q", r.GetKind(), r.GetName())
					if !mayRead(rpc.PermissionsOf(ctx), r.Ref()) {
						user = "an operator's " + r.GetKind()
					}
					if !yield(user, use) {
						return
					}
				}
			}
		}
	}
}

// checkVariableUnused returns an error if a resource names a variable. With jobs, a job that may still
// start tasks counts too.
func checkVariableUnused(ctx context.Context, view *state.View, v *berthv1.Variable, jobs bool) error {
	refuse := func(user, cause string) error {
		return problem.New(problem.Conflict, "name", "variable %q is used by %s%s", v.GetName(), user, cause).
			WithRemedy("change or delete that first, or delete the variable anyway with %s -force %s", problem.Command("berth var delete"), v.GetName())
	}
	for user, use := range resourcesReading(ctx, view, v) {
		if use.Key != "" {
			return refuse(user, ", whose data cannot be read without it")
		}
		return refuse(user, "")
	}
	if !jobs {
		return nil
	}
	reads := func(t *berthv1.Task) bool { return slices.Contains(varuse.Of(t), v.GetName()) }
	for job := range view.Jobs(v.GetNamespace(), "") {
		for _, g := range job.GetGroups() {
			if !job.GetStopped() && job.GetStatus() != berthv1.Job_dead && slices.ContainsFunc(g.GetTasks(), reads) {
				return refuse("job "+job.GetName(), "")
			}
		}
	}
	return nil
}

// checkKeysKept refuses to change or remove an item that a resource's data is encrypted with.
func (s variableService) checkKeysKept(ctx context.Context, view *state.View, next *berthv1.Variable) error {
	stored := view.Variable(next.GetNamespace(), next.GetName())
	if stored == nil {
		return nil
	}
	for user, use := range resourcesReading(ctx, view, stored) {
		if use.Key == "" {
			continue
		}
		old, err := s.a.keyring.Decrypt(view, stored)
		if err != nil {
			return err
		}
		if key := old.GetItems()[use.Key]; key != "" && key != next.GetItems()[use.Key] {
			return problem.New(problem.Conflict, "variable.items", "the item %q of variable %q encrypts the data of %s, which cannot be read with another value", use.Key, next.GetName(), user).
				WithRemedy("keep the item's value, or replace it anyway with %s -force %s", problem.Command("berth var put"), next.GetName())
		}
	}
	return nil
}
