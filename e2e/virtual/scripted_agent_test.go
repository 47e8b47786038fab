package virtual

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// scriptedAgent speaks the agents' protocol for a node with any hardware, and runs nothing. It opens
// and closes volumes, and reports each allocation in the state that the servers want.
type scriptedAgent struct {
	client berthv1.AgentServiceClient
	node   *berthv1.Node
	// crash ends the session without notice.
	crash context.CancelFunc
	tasks sync.WaitGroup

	mu       sync.Mutex
	stream   berthv1.AgentService_SessionClient
	sequence uint64
	inFlight bool
	updates  []*berthv1.AllocStatusUpdate
}

// startScriptedAgent starts an agent whose heartbeats are sent at a phase within each second.
func (c *cluster) startScriptedAgent(node *berthv1.Node, phase time.Duration) *scriptedAgent {
	ctx, cancel := context.WithCancel(c.t.Context())
	a := &scriptedAgent{client: berthv1.NewAgentServiceClient(c.user[c.servers[0].name]), node: node, crash: cancel}
	var err error
	if a.stream, err = a.client.Session(ctx, grpc.ForceCodecV2(inspect.SessionCodec())); err != nil {
		c.t.Fatal(err)
	}
	a.send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Hello{Hello: &berthv1.Hello{Node: node, Protocol: 2}}})
	a.tasks.Go(func() {
		for wait := phase; delay.Sleep(ctx, wait) == nil; wait = time.Second {
			a.send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Heartbeat{Heartbeat: &berthv1.Heartbeat{}}})
		}
	})
	a.tasks.Go(func() {
		if err := a.receive(ctx); ctx.Err() == nil {
			c.t.Errorf("the session of %s ended: %v", node.GetName(), err)
		}
	})
	return a
}

func (a *scriptedAgent) send(m *berthv1.AgentMessage) {
	a.mu.Lock()
	defer a.mu.Unlock()
	_ = a.stream.Send(m) // Recv returns the error
}

func (a *scriptedAgent) receive(ctx context.Context) error {
	stops, tasks := map[string]context.CancelFunc{}, map[string][]*berthv1.Task{}
	for {
		m, err := a.stream.Recv()
		if err != nil {
			return err
		}
		if m.GetAck() != nil {
			a.report(nil)
		}
		if m.GetOpen() != nil {
			a.tasks.Go(func() { a.answer(ctx, m.GetOpen()) })
		}
		for _, job := range m.GetAssignments().GetJobs() {
			for _, g := range job.GetGroups() {
				tasks[job.GetNamespace()+"/"+job.GetName()+"/"+g.GetName()] = g.GetTasks()
			}
		}
		for _, alloc := range m.GetAssignments().GetAllocs() {
			if stops[alloc.GetId()] == nil {
				wanted, stop := context.WithCancel(ctx)
				stops[alloc.GetId()] = stop
				specs := tasks[alloc.GetNamespace()+"/"+alloc.GetJob()+"/"+alloc.GetGroup()]
				a.tasks.Go(func() { a.run(ctx, wanted, alloc, specs) })
			}
			if !alloc.Wanted() {
				stops[alloc.GetId()]()
			}
		}
	}
}

// run reports an allocation as running until wanted ends, and then as complete.
func (a *scriptedAgent) run(ctx, wanted context.Context, alloc *berthv1.Alloc, tasks []*berthv1.Task) {
	const startTime, stopTime = 100 * time.Millisecond, 500 * time.Millisecond
	var opened []*berthv1.OpenVolumeRequest
	for _, v := range alloc.GetAssignment().GetVolumes() {
		request := &berthv1.OpenVolumeRequest{NodeId: alloc.GetNodeId(), AllocId: alloc.GetId(), Name: v.GetName()}
		for _, err := a.client.OpenVolume(wanted, request); err != nil && delay.Sleep(wanted, time.Second) == nil; {
			_, err = a.client.OpenVolume(wanted, request)
		}
		opened = append(opened, request)
	}
	if delay.Sleep(wanted, startTime) == nil {
		now := timestamppb.Now()
		u := &berthv1.AllocStatusUpdate{
			AllocId: alloc.GetId(), Status: berthv1.Alloc_running, StatusTime: now, Health: berthv1.Alloc_healthy, HealthTime: now, HealthVersion: alloc.GetJobVersion(),
		}
		for _, t := range tasks {
			u.Tasks = append(u.Tasks, &berthv1.TaskState{Task: t.GetName(), Phase: berthv1.TaskState_started, StartTime: now})
		}
		a.report(u)
	}
	if <-wanted.Done(); delay.Sleep(ctx, stopTime) != nil {
		return
	}
	for _, request := range opened {
		_, _ = a.client.CloseVolume(ctx, request) // the volume may never have been opened
	}
	a.report(&berthv1.AllocStatusUpdate{AllocId: alloc.GetId(), Status: berthv1.Alloc_complete, StatusTime: timestamppb.Now()})
}

// report queues an update, or handles an acknowledgement if u is nil. At most one report is in flight.
func (a *scriptedAgent) report(u *berthv1.AllocStatusUpdate) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if u == nil {
		a.inFlight = false
	} else {
		a.updates = append(a.updates, u)
	}
	if !a.inFlight && len(a.updates) > 0 {
		a.sequence++
		_ = a.stream.Send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Report{Report: &berthv1.StatusReport{Sequence: a.sequence, Updates: a.updates}}})
		a.inFlight, a.updates = true, nil
	}
}

// answer reports the success of a volume order.
func (a *scriptedAgent) answer(ctx context.Context, order *berthv1.StreamOrder) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := a.client.Stream(ctx)
	if err != nil {
		return
	}
	for _, frame := range []*berthv1.StreamFrame{
		{Body: &berthv1.StreamFrame_StreamId{StreamId: order.GetStreamId()}},
		{Body: &berthv1.StreamFrame_Volume{Volume: &berthv1.VolumeResult{UsedMib: 1, Survey: &berthv1.VolumeSurvey{Listed: true}}}},
		{Body: &berthv1.StreamFrame_Done{Done: true}},
	} {
		_ = stream.Send(frame) // the server repeats an order that fails
	}
	_, _ = stream.Recv() // until the server closes the stream
}
