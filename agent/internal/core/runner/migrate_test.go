package runner

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// streamEnd is one end of a migration control stream.
type streamEnd struct {
	ctx     context.Context
	cancel  context.CancelFunc
	in, out chan *berthv1.MoveFrame
	why     *atomic.Pointer[error] // the error with which the other agent closed it
}

func (l *streamEnd) Send(f *berthv1.MoveFrame) error {
	select {
	case l.out <- f:
		return nil
	case <-l.ctx.Done():
		return problem.New(problem.Unavailable, "", "the control stream closed")
	}
}

func (l *streamEnd) Recv() (*berthv1.MoveFrame, error) {
	select {
	case f := <-l.in:
		return f, nil
	case <-l.ctx.Done():
		if reason := l.why.Load(); reason != nil {
			return nil, *reason
		}
		return nil, problem.New(problem.Unavailable, "", "the control stream closed")
	}
}

func (l *streamEnd) Close() error { l.cancel(); return nil }

// pair is the two nodes of a migration, with a stand-in for the servers.
type pair struct {
	old, next *node
	streams   sync.WaitGroup
}

// takeOver connects the successor's agent to the source.
func (p *pair) takeOver(ctx context.Context, alloc string) (Talk, error) {
	ctx, cancel := context.WithCancel(ctx)
	up, down, reason := make(chan *berthv1.MoveFrame), make(chan *berthv1.MoveFrame), new(atomic.Pointer[error])
	m := p.old.m
	p.streams.Go(func() {
		defer cancel()
		if err := m.HandOver(ctx, "old", alloc, &streamEnd{ctx: ctx, cancel: cancel, in: up, out: down, why: reason}); err != nil {
			reason.Store(&err)
		}
	})
	return &streamEnd{ctx: ctx, cancel: cancel, in: down, out: up, why: reason}, nil
}

// TestMigrationCrashAnywhere kills and restarts either agent at every failpoint of a migration. The
// task must migrate, and must never restart or run twice.
func TestMigrationCrashAnywhere(t *testing.T) {
	for n := 1; ; n += suite.Size(3, 1) {
		crashed := false
		synctest.Test(t, func(t *testing.T) { crashed = migrateCrashAt(t, n) })
		if t.Failed() || !crashed {
			t.Logf("%d points", n-1)
			return
		}
	}
}

func migrateCrashAt(t *testing.T, at int) bool {
	network := new(mock.Network)
	p := &pair{old: newNode(t), next: newNode(t)}
	p.next.takeOver = p.takeOver
	// The VM migrates, and the group's other tasks restart on the destination.
	job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil, "companion": nil, "first": {"run_for": "1s"}})
	for _, task := range job.GetGroups()[0].GetTasks() {
		switch task.GetName() {
		case "first":
			task.Lifecycle = &berthv1.Lifecycle{Hook: "prestart"}
			fallthrough
		case "companion":
			task.Driver = "bare"
		}
	}
	var mu sync.Mutex
	var moving, reassigned bool // the migration has started, and the crashed agent has restarted
	var dead *node              // the agent that crashed
	count, where := 0, ""
	for _, n := range []*node{p.old, p.next} {
		n.host = network.NewHost()
		n.fault = func(point string) error {
			mu.Lock()
			defer mu.Unlock()
			if moving && dead == nil {
				if count++; count == at {
					dead, where = n, point
				}
			}
			if dead == n && !reassigned {
				return errCrash
			}
			return nil
		}
		n.start()
	}
	p.old.assign(complete(1, job, allocOf(job, "old")))
	time.Sleep(3 * time.Second)
	began := vmOf(p.old.want("old", berthv1.Alloc_running)).GetStartTime().AsTime()

	mu.Lock()
	moving = true
	mu.Unlock()
	successor := allocOf(job, "next")
	successor.PreviousAlloc, successor.Incoming = "old", true
	p.next.assign(complete(1, job, successor))
	arrived := false
	for range 600 {
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		if p.old.host.Runs("old/t") && p.next.host.Runs("next/t") {
			t.Fatalf("crash at %d (%s): it runs twice", at, where)
		}
		if arrived = arrived || p.next.host.Runs("next/t"); !arrived && p.next.host.Running() > 0 {
			t.Fatalf("crash at %d (%s): other tasks started before the VM arrived", at, where)
		}
		mu.Lock()
		victim, lives := dead, reassigned
		mu.Unlock()
		if victim != nil && !lives {
			victim.end()
			mu.Lock()
			reassigned = true
			mu.Unlock()
			victim.start()
		}
	}
	u := p.next.want("next", berthv1.Alloc_running)
	if got := vmOf(u).GetStartTime().AsTime(); !got.Equal(began) {
		t.Errorf("crash at %d (%s): restarted at %s, want start time %s: %v", at, where, got, began, u)
	}
	if m := vmOf(u).GetMigration(); m.GetPhase() != "done" {
		t.Errorf("crash at %d (%s): migration status = %v", at, where, m)
	}
	old := p.old.want("old", berthv1.Alloc_complete)
	if vmOf(old).GetMovedTo() != "next" || p.old.host.Has("old/t") {
		t.Errorf("crash at %d (%s): left behind %v", at, where, old)
	}
	if !p.next.host.Runs("next/companion") || p.old.host.Running() > 0 {
		t.Errorf("crash at %d (%s): the group's other task did not move: %v", at, where, u)
	}
	p.next.end()
	p.old.end()
	p.streams.Wait()
	return dead != nil
}

// vmOf returns the migrating task, which is the last by name.
func vmOf(u *berthv1.AllocStatusUpdate) *berthv1.TaskState { return u.GetTasks()[2] }

// A definitive refusal fails the successor, and the task keeps running.
func TestMigrationRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		next := newNode(t)
		next.takeOver = func(context.Context, string) (Talk, error) {
			return nil, problem.New(problem.Unsupported, "", "it has a device of its host")
		}
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil})
		next.start()
		defer next.end()
		successor := allocOf(job, "next")
		successor.PreviousAlloc, successor.Incoming = "old", true
		unknown := allocOf(job, "unknown") // its job version was not sent
		unknown.JobVersion, unknown.Incoming = 2, true
		next.assign(complete(1, job, successor, unknown))
		time.Sleep(time.Second)
		next.want("unknown", berthv1.Alloc_failed)
		if u := next.want("next", berthv1.Alloc_failed); u.GetTasks()[0].GetStartTime() != nil {
			t.Errorf("the task ran: %v", u)
		}
	})
}
