package fit

import (
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// CompileStopped returns the request of a stopped VM: the group's disk space, ports and volumes.
func CompileStopped(namespace string, group *berthv1.Group) (*Request, error) {
	group = proto.CloneOf(group)
	group.Topology, group.WholeNode, group.BestEffort = nil, false, false
	for _, t := range group.GetTasks() {
		t.Resources = nil
	}
	req, err := Compile(namespace, group, 0)
	if err != nil {
		return nil, err
	}
	req.Stopped, req.Total, req.LeastMilli, req.Key = true, Need{}, 0, req.Key+" stopped"
	for i := range req.Tasks {
		req.Tasks[i].Need = Need{}
	}
	return req, nil
}

// Restart returns a stopped VM's assignment with newly chosen cells and devices, as an input for
// Resize. u must not include old, and is left unchanged.
func (x *Fitter) Restart(req *Request, u *topology.Usage, n *berthv1.Node, old *berthv1.Assignment) (*berthv1.Assignment, error) {
	tasksOnly := *req
	tasksOnly.Ports, tasksOnly.staticPorts, tasksOnly.DynamicPorts, tasksOnly.claims = nil, nil, 0, nil
	choice, ok := x.Fit(u, &tasksOnly)
	if !ok {
		return nil, conflict("%s lacks the CPU, memory or devices to start the VM", n.GetName())
	}
	u.Remove(&choice.Grant)
	to := proto.CloneOf(old)
	to.Tasks = (&Builder{Request: &tasksOnly}).Build(choice, u.Machine(), "").GetTasks()
	to.Stopped, to.WholeNode = false, req.WholeNode
	return to, nil
}
