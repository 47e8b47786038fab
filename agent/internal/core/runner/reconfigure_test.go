package runner

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// puller stands in for the container driver. A task's image is its variable IMAGE, and a pull takes a minute.
type puller struct{ *recorder }

func (p puller) Info() drivers.Info {
	info := p.recorder.Info()
	info.Capabilities = append(info.Capabilities, drivers.CapPrefetch)
	return info
}

func (p puller) Prefetch(ctx context.Context, t *drivers.Task, progress func(string)) error {
	switch t.Env["IMAGE"] {
	case "unknown":
		return problem.New(problem.Invalid, "image", "not found")
	case "throttled":
		return problem.New(problem.Unavailable, "image", "too many requests")
	}
	progress("pulling")
	select {
	case <-time.After(time.Minute):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p puller) Prepare(ctx context.Context, t *drivers.Task, progress func(string)) error {
	if t.Env["IMAGE"] == "slow" {
		time.Sleep(time.Minute)
	}
	return p.recorder.Prepare(ctx, t, progress)
}

func (n *node) assignImage(version uint64, image string) {
	job := jobOf(berthv1.Job_service, map[string]map[string]any{"app": nil, "other": nil})
	g := job.Groups[0]
	g.Tasks[0].Driver, g.Tasks[1].Driver, g.Tasks[0].Env = "container", "container", map[string]string{"IMAGE": image}
	g.Update, g.ShutdownDelay, g.Services = &berthv1.UpdateStrategy{}, durationpb.New(20*time.Second), []*berthv1.Service{{Name: "web"}}
	job.Version = version
	n.assign(complete(version, job, allocOf(job, "a1")))
}

func (n *node) wantUpdate(after time.Duration, want string) {
	n.t.Helper()
	time.Sleep(after)
	u := n.want("a1", berthv1.Alloc_running)
	app := u.GetTasks()[0]
	got := fmt.Sprintf("v%d restarts=%d ready=%t %s", app.GetUpdate().GetAppliedVersion(), app.GetRestarts(), u.GetServices()[0].GetReady(), u.GetHealth())
	if got != want || u.GetTasks()[1].GetRestarts() > 0 {
		n.t.Fatalf("got %q, want %q; the other task restarted %d times\n%s", got, want, u.GetTasks()[1].GetRestarts(), eventsOf(u))
	}
}

func TestRestartInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		n.assignImage(1, "one")
		n.wantUpdate(time.Minute, "v1 restarts=0 ready=true healthy")

		n.assignImage(2, "two")
		n.wantUpdate(55*time.Second, "v1 restarts=0 ready=true undecided")  // pulling
		n.wantUpdate(20*time.Second, "v1 restarts=0 ready=false undecided") // draining
		n.wantUpdate(10*time.Second, "v2 restarts=1 ready=true undecided")
		n.wantUpdate(10*time.Second, "v2 restarts=1 ready=true healthy")

		n.assignImage(3, "unknown")
		n.wantUpdate(time.Second, "v2 restarts=1 ready=true unhealthy")
		n.assignImage(4, "throttled")
		n.wantUpdate(4*time.Minute, "v2 restarts=1 ready=true undecided")
		n.wantUpdate(2*time.Minute, "v2 restarts=1 ready=true unhealthy")
		n.assignImage(5, "three")
		n.wantUpdate(70*time.Second, "v2 restarts=1 ready=false undecided")
		n.assignImage(6, "two") // reverted in time
		n.wantUpdate(time.Minute, "v6 restarts=1 ready=true healthy")
	})
}

func TestRestartInPlaceSurvivesAgentRestart(t *testing.T) {
	for _, at := range []time.Duration{0, 30 * time.Second, 70 * time.Second, 85 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			n.start()
			defer n.end()
			n.assignImage(1, "one")
			n.wantUpdate(time.Minute, "v1 restarts=0 ready=true healthy")
			n.assignImage(2, "two")
			time.Sleep(at)
			n.restart()
			n.wantUpdate(2*time.Minute, "v2 restarts=1 ready=true healthy")
		})
	}
}

func TestConfigChangeDuringPrepare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		n.assignImage(1, "slow")
		time.Sleep(time.Second)
		n.assignImage(2, "two")
		n.wantUpdate(2*time.Minute, "v2 restarts=1 ready=true healthy")
		if starts := n.driver.started("a1/app"); len(starts) != 1 {
			t.Errorf("started %d times, want once", len(starts))
		}
	})
}
