package dispatch

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// FetchDisk implements berthv1.AgentServiceServer. It relays an instance's disks to the node of
// its new allocation frame by frame, so the slower side sets the pace and nothing is buffered
// here. A NotFound error permits the allocation to start with empty disks.
func (d *Dispatcher) FetchDisk(req *berthv1.FetchDiskRequest, to grpc.ServerStreamingServer[berthv1.FileChunk]) error {
	if err := checkNode(to.Context(), req.GetNodeId()); err != nil {
		return problem.Wire(err)
	}
	view := d.cfg.Store.View()
	a, err := d.authorizeFetch(view, req)
	if err != nil {
		return problem.Wire(err)
	}
	search := diskSearch{view: view, alloc: a, relay: func(node *berthv1.Node, order *berthv1.SendDiskOrder) error {
		began := false
		err := d.relayDisk(to.Context(), node, order, func(c *berthv1.FileChunk) error {
			began = true
			return to.Send(c)
		})
		if err != nil && began {
			return problem.New(problem.Unavailable, "", "the copy was interrupted: %v", err.Error())
		}
		return err
	}}
	if id := req.GetDiskId(); id != "" {
		return problem.Wire(search.relayRetained(id))
	}
	return problem.Wire(search.run())
}

// authorizeFetch authorizes a disk request and returns its allocation.
func (d *Dispatcher) authorizeFetch(view *state.View, req *berthv1.FetchDiskRequest) (*berthv1.Alloc, error) {
	if d.session(req.GetNodeId()) == nil {
		return nil, problem.New(problem.Unavailable, "node_id", "the node has no session with this server")
	}
	a := view.Alloc(req.GetAllocId())
	switch {
	case a == nil || a.GetNodeId() != req.GetNodeId():
		return nil, problem.New(problem.Denied, "alloc_id", "the allocation belongs to another node")
	case (!a.Wanted() || a.Terminal()) && req.GetDiskId() == "":
		return nil, problem.New(problem.Denied, "alloc_id", "the allocation is stopped")
	case !view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).KeepsDisks(a.GetGroup()):
		return nil, problem.New(problem.Denied, "alloc_id", "the allocation's group has no persistent disks")
	}
	return a, nil
}

// relayDisk orders a node to send disks. It returns NotFound only if the agent itself reported
// NotFound.
func (d *Dispatcher) relayDisk(ctx context.Context, node *berthv1.Node, disk *berthv1.SendDiskOrder, send func(*berthv1.FileChunk) error) error {
	order := &berthv1.StreamOrder_SendDisk{SendDisk: disk}
	from, err := d.Open(ctx, node.GetId(), &berthv1.StreamOrder{Order: order})
	if err != nil {
		return problem.New(problem.Unavailable, "", "fetching the disks from node %s: %s", node.GetName(), err.Error())
	}
	stop := context.AfterFunc(ctx, func() { _ = from.Close() }) // unblocks a pending Recv
	defer stop()
	defer func() { _ = from.Close() }()
	for {
		frame, err := from.Recv()
		if errors.Is(err, io.EOF) {
			err = problem.New(problem.Unavailable, "", "the stream closed unexpectedly")
		}
		if err != nil {
			return problem.New(problem.Unavailable, "", "fetching the disks from node %s: %s", node.GetName(), err.Error())
		}
		switch body := frame.GetBody().(type) {
		case *berthv1.StreamFrame_Chunk:
			if err := send(body.Chunk); err != nil {
				return err
			}
		case *berthv1.StreamFrame_Done:
			return nil
		case *berthv1.StreamFrame_Problem:
			return problem.FromProto(body.Problem)
		}
	}
}
