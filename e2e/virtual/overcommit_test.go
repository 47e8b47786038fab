package virtual

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// guestLoads simulates the memory of VMs, by job.
type guestLoads struct {
	mu sync.Mutex
	// needs is the memory that a guest cannot give up, and cache is what it can.
	needs, cache map[string]uint64
	tasks        map[string]*guestTask
}

type guestTask struct {
	job     string
	host    *agentHost
	balloon uint64
	held    bool
}

func (g *guestLoads) usedLocked(t *guestTask) uint64 {
	return g.needs[t.job] + g.cache[t.job] - min(g.cache[t.job], t.balloon)
}

// balloonVM stands in for the qemu driver. TestBalloon in drivers/qemu covers a real guest.
type balloonVM struct {
	*mock.Driver
	*guestLoads
	on *agentHost
}

func (d balloonVM) Info() drivers.Info { return fileVM{Driver: d.Driver}.Info() }

func (d balloonVM) Probe(ctx context.Context) (*berthv1.DriverInfo, error) {
	info, err := fileVM{}.Probe(ctx)
	info.Capabilities = []string{"migrate"}
	return info, err
}

func (d balloonVM) Prepare(ctx context.Context, t *drivers.Task, progress func(string)) error {
	return d.Driver.Prepare(ctx, withoutConfig(t), progress)
}

func (d balloonVM) Receive(ctx context.Context, t *drivers.Task, req *drivers.ReceiveRequest) ([]byte, error) {
	return d.Driver.Receive(ctx, withoutConfig(t), req)
}

func (d balloonVM) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	d.mu.Lock()
	d.tasks[t.ID] = &guestTask{job: t.Job, host: d.on}
	d.mu.Unlock()
	return d.Driver.Start(ctx, withoutConfig(t))
}

func (d balloonVM) Remove(ctx context.Context, t *drivers.Task, h *drivers.Handle) error {
	d.mu.Lock()
	delete(d.tasks, t.ID)
	d.mu.Unlock()
	return d.Driver.Remove(ctx, t, h)
}

func (d balloonVM) with(id string, do func(*guestTask)) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tasks[id] == nil {
		return os.ErrNotExist
	}
	do(d.tasks[id])
	return nil
}

func (d balloonVM) Stats(_ context.Context, id string) (*drivers.Stats, error) {
	stats := &drivers.Stats{Time: time.Now()}
	return stats, d.with(id, func(t *guestTask) { stats.MemoryBytes = d.usedLocked(t) << 20 })
}

func (d balloonVM) GuestMemory(_ context.Context, id string) (m drivers.GuestMemory, err error) {
	err = d.with(id, func(t *guestTask) {
		m = drivers.GuestMemory{BalloonMiB: t.balloon, HasDriver: true, AvailableMiB: new(guestMiB - min(guestMiB, d.needs[t.job]+t.balloon)), Held: t.held}
	})
	return m, err
}

func (d balloonVM) SetBalloon(_ context.Context, id string, mib uint64) error {
	return d.with(id, func(t *guestTask) { t.balloon = mib })
}

func (d balloonVM) SetHeld(_ context.Context, id string, held bool) error {
	return d.with(id, func(t *guestTask) { t.held = held })
}

func (balloonVM) SetMergeable(context.Context, string, bool) error { return os.ErrInvalid }

const guestMiB, hostMiB = 4096, 8192

// memoryLab has three VMs of 4 GiB, x, y and z, on the host a1, which has 8 GiB. The host a2 is down.
type memoryLab struct {
	*healthLab
	guestLoads
}

func inMemoryLab(t *testing.T, test func(*memoryLab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &memoryLab{&healthLab{cluster: newClusterOf(t, 3, 2, new(mock.Network).NewHost)},
			guestLoads{needs: map[string]uint64{}, cache: map[string]uint64{}, tasks: map[string]*guestTask{}}}
		defer l.close()
		watched := &agent.Conditions{}
		for _, name := range berthv1.BuiltinConditions() {
			if name != berthv1.ConditionMemoryShortage {
				watched.Checks = append(watched.Checks, agent.ConditionCheck{Name: name, Action: "off"})
			}
		}
		for _, a := range l.agents {
			a.crash()
			a.configure = func(cfg *agent.Config) {
				cfg.Conditions, cfg.Drivers = watched, append(cfg.Drivers, balloonVM{mock.New(a.host), &l.guestLoads, a})
			}
		}
		l.agents[0].start()
		l.pass(15 * time.Second)
		l.set("node_pool", "default", &berthv1.NodePoolPolicy{VmMemoryRatio: 2})
		for _, name := range []string{"x", "y", "z"} {
			l.use(name, 1000, 0)
			l.register(memoryJob(name))
		}
		l.pass(20 * time.Second)
		l.wantHosts("x:a1 y:a1 z:a1")
		test(l)
	})
}

func memoryJob(name string) *berthv1.Job {
	job := withMemory(withConfig(service(name, 1), map[string]any{"kernel": "/boot/kernel", "balloon": true}), guestMiB)
	job.Groups[0].Tasks[0].Driver, job.Groups[0].Ephemeral = "qemu", true
	return job
}

func (l *memoryLab) use(job string, needs, cache uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.needs[job], l.cache[job] = needs, cache
}

// pass lets time pass, and keeps the hosts' meminfo current.
func (l *memoryLab) pass(d time.Duration) {
	for range d / time.Second {
		for _, a := range l.agents {
			available := uint64(hostMiB)
			l.mu.Lock()
			for _, t := range l.tasks {
				if t.host == a {
					available -= min(available, l.usedLocked(t))
				}
			}
			l.mu.Unlock()
			l.must(nil, os.WriteFile(filepath.Join(a.root(), "proc/meminfo"), fmt.Appendf(nil, "MemTotal: %d kB\nMemAvailable: %d kB\n", hostMiB<<10, available<<10), 0o644))
		}
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

// wantHosts checks where the VMs run, and which are paused or have an inflated balloon.
func (l *memoryLab) wantHosts(want string) {
	l.t.Helper()
	var got []string
	l.mu.Lock()
	for _, t := range l.tasks {
		text := t.job + ":" + t.host.name
		if t.held {
			text += ",paused"
		}
		if t.balloon > 0 {
			text += ",balloon"
		}
		got = append(got, text)
	}
	l.mu.Unlock()
	if slices.Sort(got); strings.Join(got, " ") != want {
		l.t.Fatalf("the VMs are %q, want %q\n%s", got, want, l.describe())
	}
}

// shortage returns the problem of a node that is short of memory, or nil.
func (l *memoryLab) shortage() *berthv1.HealthProblem {
	r, err := call(l.cluster, listProblems, &berthv1.ListProblemsRequest{})
	l.must(r, err)
	for _, p := range r.GetProblems() {
		if strings.Contains(p.GetId(), berthv1.ConditionMemoryShortage) {
			return p
		}
	}
	return nil
}

func TestBalloonsNeedNoServer(t *testing.T) {
	inMemoryLab(t, func(l *memoryLab) {
		l.agents[0].setPartitioned(true)
		l.use("x", 1000, 3000)
		l.use("y", 3300, 0)
		l.use("z", 600, 0)
		l.pass(10 * time.Second)
		l.wantHosts("x:a1,balloon y:a1 z:a1")
		l.agents[0].crash()
		l.use("y", 500, 0)
		l.agents[0].start()
		l.pass(10 * time.Second)
		l.wantHosts("x:a1 y:a1 z:a1")
	})
}

func TestShortageMovesVMs(t *testing.T) {
	inMemoryLab(t, func(l *memoryLab) {
		began := l.startTimes("x")
		l.use("x", 4000, 0)
		l.use("y", 2000, 0)
		l.use("z", 2100, 0)
		l.pass(time.Minute)
		l.wantHosts("x:a1,paused y:a1 z:a1")
		if p := l.shortage(); !strings.Contains(p.GetSummary(), "paused 1") || !strings.Contains(p.GetCause(), "no other node can spare") {
			t.Errorf("the problem is %v", p)
		}
		l.register(service("late", 1))
		l.pass(10 * time.Second)
		if placed := l.placements("late"); len(placed) > 0 {
			t.Errorf("work was placed on the node: %v", placed)
		}

		leader := l.leader()
		leader.crash()
		l.agents[1].start()
		l.pass(2 * time.Minute)
		leader.start()
		l.wantHosts("x:a2 y:a1 z:a1")
		if now := l.startTimes("x"); now != began || l.shortage() != nil || len(l.placements("late")) != 1 {
			t.Errorf("x started at %s and then at %s; the problem is %v\n%s", began, now, l.shortage(), l.describe())
		}

		// By their reservations, the VMs of either host fit on the other.
		for _, step := range []struct {
			needs uint64
			want  string
		}{{4000, "cannot spare the"}, {1000, ""}} {
			l.use("x", step.needs, 0)
			l.pass(70 * time.Second)
			report, err := berthv1.NewCapacityServiceClient(l.conn()).GetCapacity(l.t.Context(), &berthv1.GetCapacityRequest{})
			l.must(report, err)
			if text := report.String(); !strings.Contains(text, step.want) || step.want == "" && strings.Contains(text, "cannot spare") {
				t.Errorf("while x uses %d MiB, the report is %s", step.needs, text)
			}
		}

		// Without the ratio, the VMs keep their grants and their protection, and move only to where they fit in full.
		l.delete("node_pool", "default")
		l.use("y", 4000, 0)
		l.use("z", 4050, 0)
		l.pass(time.Minute)
		l.wantHosts("x:a2 y:a1 z:a2")
	})
}
