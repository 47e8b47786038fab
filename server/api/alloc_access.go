package api

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/api/internal/gateway"
	"github.com/berthd/berth/server/state"
)

// Requests on a running allocation use a stream that the allocation's agent opens. Any server can
// handle these requests without the leader.

func (s allocService) RestartAlloc(ctx context.Context, q *berthv1.RestartAllocRequest) (*berthv1.RestartAllocResponse, error) {
	q = proto.CloneOf(q)
	_, err := s.request(ctx, &q.AllocId, &q.Task, everyTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Restart{Restart: q}})
	return &berthv1.RestartAllocResponse{}, err
}

func (s allocService) SignalAlloc(ctx context.Context, q *berthv1.SignalAllocRequest) (*berthv1.SignalAllocResponse, error) {
	if q.GetSignal() == "" {
		return nil, problem.New(problem.Invalid, "signal", "no signal specified").WithRemedy("specify one, such as SIGHUP")
	}
	q = proto.CloneOf(q)
	_, err := s.request(ctx, &q.AllocId, &q.Task, everyTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Signal{Signal: q}})
	return &berthv1.SignalAllocResponse{}, err
}

func (s allocService) ListFiles(ctx context.Context, q *berthv1.ListFilesRequest) (*berthv1.ListFilesResponse, error) {
	q = proto.CloneOf(q)
	frame, err := s.request(ctx, &q.AllocId, nil, everyTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_ListFiles{ListFiles: q}})
	if err != nil {
		return nil, err
	}
	return &berthv1.ListFilesResponse{Files: frame.GetFiles().GetFiles()}, nil
}

func (s allocService) StatFile(ctx context.Context, q *berthv1.StatFileRequest) (*berthv1.FileInfo, error) {
	q = proto.CloneOf(q)
	frame, err := s.request(ctx, &q.AllocId, nil, everyTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_StatFile{StatFile: q}})
	if err != nil {
		return nil, err
	}
	if frame.GetFile() == nil {
		return nil, problem.New(problem.Internal, "", "unexpected response from the agent")
	}
	return frame.GetFile(), nil
}

func (s allocService) Logs(q *berthv1.LogsRequest, stream grpc.ServerStreamingServer[berthv1.LogFrame]) error {
	if st := q.GetStream(); st != "" && st != "stdout" && st != "stderr" {
		return problem.New(problem.Invalid, "stream", "unknown stream %q", st).WithRemedy("use stdout or stderr")
	}
	if q.GetTailBytes() < 0 || q.GetTailLines() < 0 {
		return problem.New(problem.Invalid, "tail_bytes", "the number of bytes or lines must not be negative")
	}
	if err := s.checkLogTimes(stream.Context(), q); err != nil {
		return err
	}
	q = proto.CloneOf(q)
	order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Logs{Logs: q}}
	return s.follow(stream.Context(), &q.AllocId, &q.Task, oneTask, order, func(f *berthv1.StreamFrame) error {
		if f.GetLog() == nil {
			return nil
		}
		return stream.Send(f.GetLog())
	})
}

func (s allocService) ReadFile(q *berthv1.ReadFileRequest, stream grpc.ServerStreamingServer[berthv1.FileChunk]) error {
	if q.GetOffset() < 0 || q.GetLimit() < 0 {
		return problem.New(problem.Invalid, "offset", "offset and limit must not be negative")
	}
	q = proto.CloneOf(q)
	order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_ReadFile{ReadFile: q}}
	return s.follow(stream.Context(), &q.AllocId, nil, everyTask, order, func(f *berthv1.StreamFrame) error {
		if f.GetChunk() == nil {
			return nil
		}
		return stream.Send(f.GetChunk())
	})
}

func (s allocService) Exec(stream grpc.BidiStreamingServer[berthv1.ExecFrame, berthv1.ExecFrame]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	start := first.GetStart()
	if start == nil {
		return problem.New(problem.Invalid, "start", "the first frame of an exec session must be start")
	}
	if len(start.GetCommand()) == 0 {
		return problem.New(problem.Invalid, "start.command", "no command specified")
	}
	start = proto.CloneOf(start)
	order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Exec{Exec: start}}
	agent, err := s.open(stream.Context(), &start.AllocId, &start.Task, oneTask, order)
	if err != nil {
		return err
	}
	defer agent.Close()
	forwardToAgent(s.a, stream.Recv, agent, func(f *berthv1.ExecFrame) *berthv1.StreamFrame {
		return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Exec{Exec: f}}
	})
	return drain(stream.Context(), agent, func(f *berthv1.StreamFrame) error {
		if f.GetExec() == nil {
			return nil
		}
		return stream.Send(f.GetExec())
	})
}

// forwardToAgent forwards a client's frames to the agent until either side closes.
func forwardToAgent[F any](a *API, recv func() (F, error), agent Stream, wrap func(F) *berthv1.StreamFrame) {
	forward := func() {
		for {
			frame, err := recv()
			if err != nil {
				if !errors.Is(err, io.EOF) { // the client disconnected, rather than closing its input
					_ = agent.Close()
				}
				return
			}
			if err := agent.Send(wrap(frame)); err != nil {
				return // the agent's side closed, and its Recv returns the error
			}
		}
	}
	a.start(func() {
		if panics.Catch(a.logger, panics.API, forward) != nil {
			_ = agent.Close()
		}
	})
}

// request sends a request to the allocation's agent and returns the single response.
func (s allocService) request(ctx context.Context, allocID, task *string, tasks taskRule, order *berthv1.StreamOrder) (*berthv1.StreamFrame, error) {
	var response *berthv1.StreamFrame
	err := s.follow(ctx, allocID, task, tasks, order, func(f *berthv1.StreamFrame) error {
		response = f
		return nil
	})
	return response, err
}

// follow sends a request to the allocation's agent and calls onFrame for each response.
func (s allocService) follow(ctx context.Context, allocID, task *string, tasks taskRule, order *berthv1.StreamOrder, onFrame func(*berthv1.StreamFrame) error) error {
	agent, err := s.open(ctx, allocID, task, tasks, order)
	if err != nil {
		return err
	}
	defer agent.Close()
	return drain(ctx, agent, onFrame)
}

// drain calls onFrame for each frame from the agent, until the agent reports completion or an
// error.
func drain(ctx context.Context, agent Stream, onFrame func(*berthv1.StreamFrame) error) error {
	stop := context.AfterFunc(ctx, func() { _ = agent.Close() })
	defer stop()
	for {
		frame, err := agent.Recv()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case frame.GetProblem() != nil:
			return problem.FromProto(frame.GetProblem())
		case frame.GetDone():
			return nil
		}
		if err := onFrame(frame); err != nil {
			return err
		}
	}
}

// taskRule defines the meaning of an empty task name.
type taskRule bool

const (
	everyTask taskRule = false
	oneTask   taskRule = true // the group must have exactly one task
)

// open resolves the allocation and task, writes them into the request, and has the agent open the
// stream.
func (s allocService) open(ctx context.Context, allocID, task *string, tasks taskRule, order *berthv1.StreamOrder) (Stream, error) {
	alloc, job, node, err := s.locate(ctx, *allocID)
	if err != nil {
		return nil, err
	}
	*allocID = alloc.GetId()
	if task != nil {
		if *task, err = chooseTask(alloc, job, *task, tasks); err != nil {
			return nil, err
		}
	}
	if node != nil && (node.GetStatus() == berthv1.Node_down || node.GetStatus() == berthv1.Node_disconnected) {
		return nil, problem.New(problem.Unavailable, "alloc_id", "the allocation's node %s is %s", node.GetName(), node.GetStatus()).
			WithRemedy("run berth node status %s for details", node.GetName())
	}
	if task != nil {
		if err := checkCapability(job, alloc, node, *task, order); err != nil {
			return nil, err
		}
	}
	return s.a.streams.Open(ctx, alloc.GetNodeId(), order)
}

// locate returns an allocation with its job version and its node, which may be nil. It asks the
// leader if this server does not know the allocation yet.
func (s allocService) locate(ctx context.Context, idPrefix string) (*berthv1.Alloc, *berthv1.Job, *berthv1.Node, error) {
	view := s.a.store.View()
	alloc, err := allocs.find(view, idPrefix)
	if problem.Is(err, problem.NotFound) && !s.a.leadership.IsLeader() {
		if address, _ := s.a.leadership.Leader(); address != "" && !isForwarded(ctx) {
			err = s.a.onRemote(ctx, address, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				alloc, err = berthv1.NewAllocServiceClient(conn).GetAlloc(outgoing(ctx), &berthv1.GetAllocRequest{AllocId: idPrefix})
				return err
			})
		}
	}
	if err != nil {
		return nil, nil, nil, err
	}
	return alloc, jobOfAlloc(view, alloc), view.Node(alloc.GetNodeId()), nil
}

// locateTask is like locate, and also validates *task or sets it to the group's only task.
func (s allocService) locateTask(ctx context.Context, idPrefix string, task *string) (*berthv1.Alloc, *berthv1.Job, *berthv1.Node, error) {
	alloc, job, node, err := s.locate(ctx, idPrefix)
	if err == nil {
		*task, err = chooseTask(alloc, job, *task, oneTask)
	}
	return alloc, job, node, err
}

func jobOfAlloc(view *state.View, alloc *berthv1.Alloc) *berthv1.Job {
	return view.JobVersion(alloc.GetNamespace(), alloc.GetJob(), alloc.GetJobVersion())
}

// chooseTask validates a task name or defaults to the only task other than the mesh's sidecar. If the
// job version is no longer stored, the agent decides.
func chooseTask(alloc *berthv1.Alloc, job *berthv1.Job, task string, tasks taskRule) (string, error) {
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
	case len(names) == 0, task == "" && tasks == everyTask:
		return task, nil
	case task == "" && len(names) == 1:
		return names[0], nil
	case task == "":
		return "", problem.New(problem.Invalid, "task", "allocation %s has several tasks", alloc.Name()).WithRemedy("specify %s", gateway.OrList(names))
	}
	return "", problem.New(problem.NotFound, "task", "allocation %s has no task %q", alloc.Name(), task).WithRemedy("use %s", gateway.OrList(names))
}
