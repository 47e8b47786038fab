package runner

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// shutDown runs a host shutdown in which every task exits with 0, and returns its steps.
func (n *node) shutDown() (steps []string) {
	n.t.Helper()
	n.load()
	defer n.store.Close()
	var mu sync.Mutex
	note := func(step string) {
		mu.Lock()
		defer mu.Unlock()
		steps = append(steps, step)
	}
	_, err := n.m.ShutDown(n.t.Context(), Shutdown{
		StorageJobs: map[string]bool{"default/csi": true},
		Stop: func(_ context.Context, alloc, dir string) (bool, error) {
			id := taskID(alloc, filepath.Base(filepath.Dir(dir)))
			if n.host.End(id, drivers.Exit{At: time.Now()}) || alloc == "unknown" {
				note(id)
			}
			return false, nil
		},
		Release: func(_ context.Context, alloc string) error {
			note("release " + alloc)
			return nil
		},
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.rebooted = true
	return steps
}

func TestHostShutdownOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		app := jobOf(berthv1.Job_service, map[string]map[string]any{"first": {}, "main": {}, "second": {}})
		app.Groups[0].TaskNamed("first").Lifecycle = &berthv1.Lifecycle{Hook: "prestart", Sidecar: true}
		app.Groups[0].TaskNamed("second").Lifecycle = &berthv1.Lifecycle{Hook: "poststart", Sidecar: true}
		as := complete(5, app, allocOf(app, "app"))
		for _, name := range []string{"csi", "logs"} {
			job := jobOf(berthv1.Job_system, map[string]map[string]any{"t": {}})
			job.Name = name
			as.Jobs, as.Allocs = append(as.Jobs, job), append(as.Allocs, allocOf(job, name))
		}
		n.assign(as)
		n.want("app", berthv1.Alloc_running)
		n.end()
		want := []string{"app/main", "app/second", "app/first", "release app", "logs/t", "release logs", "csi/t", "release csi"}
		if got := n.shutDown(); !slices.Equal(got, want) {
			t.Errorf("steps = %q, want %q", got, want)
		}
	})
}

func TestHostShutdownStopsUnknownTasks(t *testing.T) {
	n := newNode(t)
	if err := os.MkdirAll(filepath.Join(n.dir, "private/unknown/vm/state"), 0o700); err != nil {
		t.Fatal(err)
	}
	if got := n.shutDown(); !slices.Equal(got, []string{"unknown/vm"}) {
		t.Errorf("steps = %q", got)
	}
}

func TestBatchAcrossHostShutdown(t *testing.T) {
	for name, c := range map[string]struct {
		runFor string
		phase  store.Phase
		want   berthv1.Alloc_Status
		starts int
	}{
		"interrupted":                     {"1h", store.Running, berthv1.Alloc_running, 1},
		"interrupted before it is stored": {"1h", store.Starting, berthv1.Alloc_running, 1},
		"finished before the shutdown":    {"1s", store.Running, berthv1.Alloc_complete, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				job := jobOf(berthv1.Job_batch, map[string]map[string]any{"b": {"run_for": c.runFor}})
				job.Groups[0].Restart = restart(0, time.Second, "fail")
				n.assign(complete(5, job, allocOf(job, "a1")))
				n.want("a1", berthv1.Alloc_running)
				n.cancel()
				<-n.done
				task := n.m.allocs["a1"].tasks[0]
				task.rec.Phase = c.phase
				if err := errors.Join(task.save("test"), n.store.Close()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Second)
				n.shutDown()
				time.Sleep(time.Second)
				n.shutDown() // a repetition changes nothing
				n.start()
				defer n.end()
				n.want("a1", c.want)
				if got := len(n.driver.pids["a1/b"]); got != c.starts {
					t.Errorf("%d starts after the boot, want %d", got, c.starts)
				}
				time.Sleep(2 * time.Hour)
				n.want("a1", berthv1.Alloc_complete)
			})
		})
	}
}

func TestMainTaskWaitsForSidecarAfterBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"main": {}, "proxy": {"prepare_delay": "10s"}})
		job.Groups[0].TaskNamed("proxy").Lifecycle = &berthv1.Lifecycle{Hook: "prestart", Sidecar: true}
		n.assign(complete(5, job, allocOf(job, "a1")))
		time.Sleep(time.Minute)
		n.reboot()
		defer n.end()
		time.Sleep(5 * time.Second)
		if n.host.Runs("a1/main") {
			t.Error("the main task started before its sidecar")
		}
		time.Sleep(10 * time.Second)
		if !n.host.Runs("a1/main") {
			t.Error("the main task did not start")
		}
	})
}

// outage is a driver whose engine may be down.
type outage struct {
	drivers.Driver
	down atomic.Bool
}

func (o *outage) Probe(context.Context) (*berthv1.DriverInfo, error) {
	return &berthv1.DriverInfo{Healthy: !o.down.Load()}, nil
}

func (o *outage) Prepare(ctx context.Context, t *drivers.Task, progress func(string)) error {
	if o.down.Load() {
		return problem.New(problem.Unavailable, "", "the engine is down")
	}
	return o.Driver.Prepare(ctx, t, progress)
}

func TestStartWaitsForUnhealthyDriver(t *testing.T) {
	for length, want := range map[time.Duration]berthv1.Alloc_Status{45 * time.Second: berthv1.Alloc_running, time.Hour: berthv1.Alloc_failed} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			n.load()
			d := &outage{Driver: bare{n.driver}}
			d.down.Store(true)
			n.m.cfg.Driver = func(string) drivers.Driver { return d }
			n.run()
			defer n.end()
			job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": {}})
			job.Groups[0].Restart = restart(0, time.Second, "fail")
			n.assign(complete(5, job, allocOf(job, "a1")))
			time.Sleep(length)
			d.down.Store(false)
			time.Sleep(time.Minute)
			if u := n.want("a1", want); want == berthv1.Alloc_failed && !strings.Contains(u.GetStatusReason(), "the engine is down") {
				t.Errorf("reason = %q", u.GetStatusReason())
			}
		})
	}
}
