package power

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/metal"
)

// resolve checks a node_pool against the cluster, and pins the images of its borrow block. Otherwise whoever may import
// images into the project could choose the system of a host.
func resolve(_ context.Context, w *feature.Write) error {
	spec := fleetkind.NodePool.Spec(w.Next)
	if spec.GetPower() != nil {
		machines := metal.MachinesByHost(w.View)
		hosts := hostsOf(w.View, w.Next.GetName())
		if !slices.ContainsFunc(hosts, func(n *berthv1.Node) bool { return len(machines[n.GetName()]) > 0 }) {
			w.Warn("no host of the pool has an enrolled BMC, so none is powered off; run berth machine enroll with -adopt and -host-node")
		}
		for _, name := range spec.GetPower().GetKeepOn() {
			if !slices.ContainsFunc(hosts, func(n *berthv1.Node) bool { return n.GetName() == name }) {
				w.Warn("keep_on names %q, which is not a host of the pool", name)
			}
		}
	}
	b := spec.GetBorrow()
	if b == nil {
		return nil
	}
	if proto.Equal(b, fleetkind.NodePool.Spec(w.Stored).GetBorrow()) {
		w.Next.Resolved = w.Stored.GetResolved()
		return nil
	}
	if _, err := scheduler.FailedConstraint(&berthv1.Node{}, b.GetConstraints()); err != nil {
		return resource.Invalid("borrow.constraints", "%v", err)
	}
	sample := &berthv1.MachineLoan{Id: "sample", MachineId: "sample", MachineName: "sample", Namespace: b.GetProject(), Job: "sample"}
	if problems := jobspec.Validate(installJob(w.Next.GetName(), b, b.GetConfig(), sample)); len(problems) > 0 {
		return resource.Invalid("borrow.config", "%s", problems[0].Reason).WithRemedy("%s", problems[0].Advice())
	}
	config := proto.CloneOf(b.GetConfig())
	names := []*string{&config.Image}
	if boot := config.GetNetboot(); boot != nil {
		names = append(names, &boot.Kernel, &boot.Initrd)
	}
	for _, name := range names {
		if image := w.View.ResolveImage(b.GetProject(), *name); image != nil {
			*name = image.Ref()
		} else if *name != "" {
			return problem.New(problem.NotFound, "spec.borrow.config", "image %q not found in project %s", *name, b.GetProject()).WithRemedy("add it with berth image import")
		}
	}
	w.Next.Resolved = resource.Encode(config)
	return nil
}
