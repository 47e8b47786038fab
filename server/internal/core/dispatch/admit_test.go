package dispatch

import (
	"bytes"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// helloFrom returns node n1's hello.
func helloFrom(instance string) *berthv1.Hello {
	return &berthv1.Hello{Node: testNode("n1"), Protocol: 1, MaxProtocol: 2, ClusterId: "c", InstanceId: instance}
}

var heartbeatMessage = &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Heartbeat{Heartbeat: &berthv1.Heartbeat{}}}

// runAgent keeps a session that sends heartbeats and answers probes. The channel receives the
// error that ends it.
func (w *world) runAgent(server string, hello *berthv1.Hello) <-chan error {
	c, ended := w.greet(server, hello), make(chan error, 1)
	ctx := c.stream.Context()
	go func() {
		for c.stream.Send(heartbeatMessage) == nil {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Second):
			}
		}
	}()
	go func() {
		for {
			m, err := c.stream.Recv()
			if err != nil {
				ended <- problem.From(err)
				return
			}
			if m.GetOpen() == nil {
				continue
			}
			if reply, err := berthv1.NewAgentServiceClient(w.conns[server]).Stream(ctx); err == nil {
				_ = reply.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_StreamId{StreamId: m.GetOpen().GetStreamId()}})
				_ = reply.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}})
			}
		}
	}()
	return ended
}

// forEachPair runs test for two agents of both protocols on every combination of servers.
func forEachPair(t *testing.T, test func(t *testing.T, w *world, servers, instances [2]string)) {
	for _, servers := range [][2]string{{"s1", "s1"}, {"s1", "s2"}, {"s2", "s1"}, {"s2", "s2"}} {
		for _, instances := range [][2]string{{"a", "b"}, {"", "b"}, {"a", ""}, {"", ""}} {
			t.Run(fmt.Sprint(servers, instances), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w, _ := newWorld(t)
					synctest.Wait() // a new leader clears the claims; elections are tested separately
					test(t, w, servers, instances)
				})
			})
		}
	}
}

func TestCloneIsRefused(t *testing.T) {
	forEachPair(t, func(t *testing.T, w *world, servers, instances [2]string) {
		original := w.runAgent(servers[0], helloFrom(instances[0]))
		time.Sleep(time.Second)
		before, hello := w.store.Revision(), helloFrom(instances[1])
		hello.Node.Name = "clone"
		clone := w.runAgent(servers[1], hello)
		time.Sleep(20 * time.Second)
		if len(clone) == 0 || !problem.Is(<-clone, problem.Exists) {
			t.Error("the clone was not refused")
		}
		if len(original) > 0 || w.store.Revision() != before {
			t.Error("the clone disturbed the original")
		}
	})
}

func TestOneOfTwoSimultaneousClonesIsAdmitted(t *testing.T) {
	forEachPair(t, func(t *testing.T, w *world, servers, instances [2]string) {
		a, b := w.runAgent(servers[0], helloFrom(instances[0])), w.runAgent(servers[1], helloFrom(instances[1]))
		synctest.Wait()
		if refused := len(a) + len(b); refused != 1 {
			t.Errorf("%d agents were refused, want 1", refused)
		}
	})
}

// After a power loss the old connection stays open and silent.
func TestRebootedAgentIsAdmitted(t *testing.T) {
	forEachPair(t, func(t *testing.T, w *world, servers, instances [2]string) {
		w.greet(servers[0], helloFrom(instances[0])).assignments()
		time.Sleep(4 * time.Second)
		before := w.store.Revision()
		rebooted := w.runAgent(servers[1], helloFrom(instances[1]))
		time.Sleep(20 * time.Second)
		if len(rebooted) > 0 {
			t.Errorf("the session ended: %v", <-rebooted)
		}
		if w.store.Revision() != before {
			t.Error("the node did not stay ready")
		}
	})
}

func TestCloneAdmittedDuringAnElectionIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		elect := func(id string) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.leader = id
		}
		original := w.runAgent("s1", helloFrom("a"))
		time.Sleep(1700 * time.Millisecond)
		elect("")
		clone := w.runAgent("s2", helloFrom("b"))
		if synctest.Wait(); len(clone) > 0 {
			t.Fatal(<-clone)
		}
		elect("s1")
		time.Sleep(10 * time.Second)
		if len(original) != 0 || len(clone) != 1 {
			t.Errorf("sessions ended: original %d, clone %d", len(original), len(clone))
		}
	})
}

func TestForeignAgentIsNotRegistered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		hello := helloFrom("a")
		hello.ClusterId = "other"
		if _, err := w.greet("s2", hello).stream.Recv(); !problem.Is(problem.From(err), problem.Conflict) {
			t.Errorf("got %v, want a conflict", err)
		}
		if time.Sleep(time.Second); w.store.NodeCount() != 0 {
			t.Fatal("a node of another cluster was registered")
		}
		hello = helloFrom("a")
		hello.Revision = 1
		c := w.greet("s2", hello) // a garbage-collected node of this cluster stays connected
		c.send(heartbeatMessage)
		if c.assignments(); w.store.NodeCount() != 1 {
			t.Error("a node of this cluster was not registered")
		}
	})
}

func TestNegotiate(t *testing.T) {
	for _, c := range []struct{ oldest, newest, want uint32 }{{1, 0, 0}, {1, 2, 2}, {1, 9, 2}, {2, 9, 2}, {3, 9, 0}, {0, 0, 0}} {
		got, err := negotiate(&berthv1.Hello{Protocol: c.oldest, MaxProtocol: c.newest})
		if got != c.want || (err != nil) != (c.want == 0) {
			t.Errorf("%+v: got %d, %v", c, got, err)
		}
	}
}

func TestRevisionsDoNotGoBackAfterARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		c := w.greet("s2", helloFrom("a"))
		c.assignments()
		w.place("n1", 1)
		c.assignments()
		var snapshot bytes.Buffer
		if err := w.store.View().Write(&snapshot); err != nil {
			t.Fatal(err)
		}
		late := w.dial("s2", testNode("n2"))
		late.assignments()
		w.place("n1", 2)
		held := c.assignments().GetResultsIn()
		if err := w.fsm.Restore(io.NopCloser(&snapshot)); err != nil {
			t.Fatal(err)
		}
		if a := c.assignments(); !a.GetComplete() || len(a.GetAllocs()) != 1 || a.GetResultsIn() < held {
			t.Errorf("the agent holds revision %d and was sent %v", held, a)
		}
		if m, err := late.stream.Recv(); err == nil {
			t.Errorf("a node that the snapshot lacks was sent %v without registering again", m)
		}
		c.cancel()
		hello := helloFrom("a")
		hello.Revision = 5000 // from servers that were lost
		if a := w.greet("s1", hello).assignments(); len(a.GetAllocs()) != 1 || a.GetResultsIn() != 5000 {
			t.Errorf("after reconnecting: %v", a)
		}
	})
}

func TestAgentOlderThanTheLastReleaseIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		node := testNode("n1")
		node.Version = "0.1"
		for node.FeatureLevel = 0; node.GetFeatureLevel() < state.MinFeatureLevel; node.FeatureLevel++ {
			_, err := w.dial("s1", node).stream.Recv()
			if p := problem.From(err); !problem.Is(p, problem.Unsupported) || p.Remedy != upgradeAgent || w.store.NodeCount() != 0 {
				t.Fatalf("level %d: got %v and %d nodes", node.GetFeatureLevel(), err, w.store.NodeCount())
			}
		}
		if w.dial("s1", node).assignments(); w.store.NodeCount() != 1 {
			t.Error("an agent of the last release was not registered")
		}
	})
}

func TestDowngradedAgentIsRefusedWhileItHasNewerWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		old := testNode("n1")
		old.FeatureLevel = state.MinFeatureLevel
		c := w.dial("s1", old)
		c.assignments()
		c.cancel()
		config := &structpb.Struct{Fields: map[string]*structpb.Value{"machine_version": structpb.NewStringValue("9.2")}}
		job := &berthv1.Job{Name: "web", Namespace: "default", Version: 2, Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}}}}
		alloc := &berthv1.Alloc{Id: allocID(1), Namespace: "default", Job: "web", JobVersion: 2, Group: "g", NodeId: "n1", Assignment: &berthv1.Assignment{}}
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: job}}
		})
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Placements: []*berthv1.Alloc{alloc}}}
		})
		if _, err := w.dial("s1", old).stream.Recv(); !problem.Is(problem.From(err), problem.Unsupported) {
			t.Errorf("got %v, want an unsupported error", err)
		}
	})
}
