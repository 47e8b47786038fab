package runner

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// balancers answers like a server whose replicas finish their requests at idleAt.
type balancers struct {
	off     bool
	err     error
	timeout time.Duration
	idleAt  time.Time
	calls   atomic.Int32
}

func (b *balancers) DrainsAllocs() bool { return !b.off }

func (b *balancers) DrainAlloc(ctx context.Context, _ string, onResponse func(*berthv1.DrainAllocResponse)) error {
	if b.calls.Add(1); b.err != nil {
		return b.err
	}
	onResponse(&berthv1.DrainAllocResponse{Resources: []string{"load_balancer/www"}, Timeout: durationpb.New(b.timeout)})
	if delay.Sleep(ctx, time.Until(b.idleAt)); ctx.Err() != nil {
		return ctx.Err()
	}
	onResponse(&berthv1.DrainAllocResponse{Done: true})
	return nil
}

func TestDrainBeforeStop(t *testing.T) {
	const never = 100 * time.Hour
	for name, c := range map[string]struct {
		off       bool
		err       error
		busy      time.Duration
		change    func(*berthv1.Alloc)
		meanwhile func(*node, *berthv1.Job, *berthv1.Alloc) // after 10 s
		want      time.Duration
		event     string
	}{
		"requests finish":   {busy: 20 * time.Second, want: 20 * time.Second, event: "draining: waiting up to 1m0s for load_balancer/www"},
		"timeout":           {busy: never, want: time.Minute, event: "drain timed out"},
		"no load balancers": {off: true, busy: never},
		"old server":        {err: problem.New(problem.Unsupported, "", "unknown method")},
		"no server":         {err: problem.New(problem.Unavailable, "", "no session"), want: drainConnectTimeout, event: "not drained"},
		"preempted":         {busy: never, change: func(a *berthv1.Alloc) { a.PreemptedBy = "a/b/c" }, want: maxPreemptedDrain},
		"lost":              {busy: never, change: func(a *berthv1.Alloc) { a.Status = berthv1.Alloc_lost }},
		"agent restart":     {busy: never, meanwhile: func(n *node, _ *berthv1.Job, _ *berthv1.Alloc) { n.restart() }, want: time.Minute},
		"lost while draining": {busy: never, want: 10 * time.Second, meanwhile: func(n *node, job *berthv1.Job, a *berthv1.Alloc) {
			a.Status = berthv1.Alloc_lost
			n.assign(complete(3, job, a))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, b := newNode(t), &balancers{off: c.off, err: c.err, timeout: time.Minute}
				n.drainer = func() Drainer { return b }
				n.start()
				defer func() { n.end() }()
				job := webJob()
				job.Groups[0].ShutdownDelay = nil
				a := webAlloc(job, "a1")
				n.assign(complete(1, job, a))
				time.Sleep(time.Minute)
				a = proto.CloneOf(a)
				if a.Desired = berthv1.Alloc_stop; c.change != nil {
					c.change(a)
				}
				start := time.Now()
				b.idleAt = start.Add(c.busy)
				n.assign(complete(2, job, a))
				if c.meanwhile != nil {
					time.Sleep(10 * time.Second)
					c.meanwhile(n, job, proto.CloneOf(a))
				}
				time.Sleep(time.Hour)
				u := n.want("a1", berthv1.Alloc_complete)
				if took := u.GetTasks()[0].GetFinishTime().AsTime().Sub(start); took.Round(time.Second) != c.want || !strings.Contains(eventsOf(u), c.event) {
					t.Errorf("stopped after %s, want %s and %q:\n%s", took, c.want, c.event, eventsOf(u))
				}
				if c.off && b.calls.Load() > 0 {
					t.Error("the agent called a server of a cluster without load balancers")
				}
			})
		})
	}
}

func TestDrainBeforeRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, b := newNode(t), &balancers{timeout: time.Minute}
		n.drainer = func() Drainer { return b }
		n.start()
		defer n.end()
		job := webJob()
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(time.Minute)
		for restarts := range uint32(2) {
			b.idleAt = time.Now().Add(20 * time.Second)
			if err := n.m.Restart("a1", ""); err != nil {
				t.Fatal(err)
			}
			time.Sleep(19 * time.Second)
			if u := n.status("a1"); u.GetTasks()[0].GetRestarts() != restarts || !strings.Contains(web(t, u).GetReason(), "is restarting") {
				t.Fatalf("while draining: %v", u)
			}
			time.Sleep(time.Minute)
			if u := n.status("a1"); u.GetTasks()[0].GetRestarts() != restarts+1 || !web(t, u).GetReady() {
				t.Fatalf("after the restart: %v", u)
			}
		}
	})
}
