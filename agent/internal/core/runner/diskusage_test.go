package runner

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent/internal/fleet/diskwatch"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// slowStopJob returns a job whose tasks take an hour to stop, and may use 1 MiB of disk.
func slowStopJob(tasks ...string) *berthv1.Job {
	configs := map[string]map[string]any{}
	for _, name := range tasks {
		configs[name] = map[string]any{"ignore_signal": true}
	}
	job := jobOf(berthv1.Job_service, configs)
	g := job.Groups[0]
	g.DiskMib, g.EnforceDisk = 1, true
	for _, task := range g.Tasks {
		task.KillTimeout = durationpb.New(time.Hour)
	}
	return job
}

// writeAndCheck adds 2 MiB to a directory, and waits until the agent has measured it.
func writeAndCheck(t *testing.T, dir string) {
	t.Helper()
	data := make([]byte, 2<<20)
	_, _ = rand.Read(data)
	if err := os.WriteFile(filepath.Join(dir, rand.Text()), data, 0o600); err != nil {
		t.Fatal(err)
	}
	time.Sleep(diskwatch.Period + time.Second)
}

// watchDisk starts the disk watcher, without pressure, and returns a function that stops it.
func (n *node) watchDisk() func() {
	ctx, cancel := context.WithCancel(context.Background())
	n.m.cfg.Disk.MinFreeMiB = 1
	go n.m.WatchDisk(ctx, func(bool) {})
	return cancel
}

func TestLargeLayerEndsGracePeriod(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*berthv1.Group)
		drain  bool
	}{
		"kill_timeout":   {change: func(*berthv1.Group) {}},
		"shutdown_delay": {change: func(g *berthv1.Group) { g.Tasks[0].ShutdownDelay = durationpb.New(time.Hour) }},
		"drain":          {change: func(g *berthv1.Group) { g.Services = []*berthv1.Service{{Name: "web"}} }, drain: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.layerDir = t.TempDir()
				n.drainer = func() Drainer {
					return &balancers{off: !c.drain, timeout: time.Hour, idleAt: time.Now().Add(time.Hour)}
				}
				n.start()
				defer n.end()
				defer n.watchDisk()()
				job := slowStopJob("t")
				c.change(job.Groups[0])
				a := allocOf(job, "a1")
				n.assign(complete(1, job, a))
				n.want("a1", berthv1.Alloc_running)
				a = proto.CloneOf(a)
				a.Desired = berthv1.Alloc_stop
				n.assign(complete(2, job, a))
				time.Sleep(time.Minute)
				n.want("a1", berthv1.Alloc_running)

				writeAndCheck(t, n.layerDir)
				if events := eventsOf(n.want("a1", berthv1.Alloc_complete)); strings.Count(events, eventDiskExceeded) != 1 {
					t.Errorf("want one event %q:\n%s", eventDiskExceeded, events)
				}
			})
		})
	}
}

func TestEvictedAllocThatKeepsWritingIsKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		defer n.watchDisk()()
		job := slowStopJob("main", "proxy", "report")
		job.Groups[0].TaskNamed("proxy").Lifecycle = &berthv1.Lifecycle{Hook: "prestart", Sidecar: true}
		job.Groups[0].TaskNamed("report").Lifecycle = &berthv1.Lifecycle{Hook: "poststop"}
		n.assign(complete(1, job, allocOf(job, "a1")))
		n.want("a1", berthv1.Alloc_running)

		dir := n.m.cfg.Layout.AllocDir("a1")
		writeAndCheck(t, dir)
		time.Sleep(time.Minute)
		if events := eventsOf(n.want("a1", berthv1.Alloc_running)); !strings.Contains(events, "evicted") {
			t.Fatalf("the allocation was not evicted:\n%s", events)
		}
		writeAndCheck(t, dir)
		if events := eventsOf(n.want("a1", berthv1.Alloc_failed)); !strings.Contains(events, "kept writing") {
			t.Errorf("the events lack the reason:\n%s", events)
		}
	})
}
