package virtual

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// sidecarLab runs jobs with every kind of update strategy, and one sidecar.
type sidecarLab struct {
	*cluster
	spec *berthv1.Sidecar
	jobs map[string]int
	pids map[string]uint32 // of the jobs' own tasks
}

const sidecarInstances = 4

func inSidecarLab(t *testing.T, test func(*sidecarLab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &sidecarLab{cluster: newCluster(t, 3, 4), spec: &berthv1.Sidecar{ProgressDeadline: durationpb.New(time.Minute)}, jobs: map[string]int{}}
		defer l.close()
		l.setTask("1", nil)
		for name, edit := range map[string]func(*berthv1.Job){
			"canary": func(j *berthv1.Job) {
				j.Update = &berthv1.UpdateStrategy{Canary: "1", AutoRevert: true, HealthyDeadline: durationpb.New(45 * time.Second), ProgressDeadline: durationpb.New(time.Minute)}
			},
			"plain":    func(*berthv1.Job) {},
			"stateful": func(j *berthv1.Job) { j.Groups[0].Stateful = &berthv1.Stateful{} },
			"system":   func(j *berthv1.Job) { j.Type, j.Groups[0].Count = berthv1.Job_system, nil },
		} {
			job := service(name, sidecarInstances)
			edit(job)
			l.register(job)
			l.jobs[name] = sidecarInstances
		}
		l.awaitVersion("1")
		time.Sleep(20 * time.Second) // the deployment must succeed
		l.pids = l.processes()
		test(l)
	})
}

func (l *sidecarLab) apply() {
	l.t.Helper()
	_, err := call(l.cluster, func(ctx context.Context, conn grpc.ClientConnInterface, q *berthv1.SetResourceRequest) (*berthv1.SetResourceResponse, error) {
		return berthv1.NewResourceServiceClient(conn).SetResource(ctx, q)
	}, &berthv1.SetResourceRequest{Kind: "sidecar", Name: "logs", Spec: resource.Encode(l.spec)})
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *sidecarLab) setTask(version string, config map[string]any, edit ...func(*berthv1.Task)) {
	l.t.Helper()
	task := &berthv1.Task{Name: "ship", Driver: "mock", Env: map[string]string{"V": version}, Resources: &berthv1.Resources{CpuMilli: 10, MemoryMib: 16}}
	task.Config, _ = structpb.NewStruct(config)
	for _, f := range edit {
		f(task)
	}
	l.spec.Tasks = []*berthv1.Task{task}
	l.apply()
}

func (l *sidecarLab) status() *berthv1.SidecarStatus {
	r := l.leader().proc.Store().View().Resource(workloadkind.Sidecar.Ref("", "logs"))
	if r.GetStatus().GetObservedGeneration() != r.GetGeneration() {
		return nil
	}
	return workloadkind.SidecarStatus(r)
}

// with returns how many instances are assigned a version of the sidecar's task, and how many of them have not applied it.
func (l *sidecarLab) with(version string) (n, updating int) {
	view := l.leader().proc.Store().View()
	for a := range view.Allocs("") {
		tasks := view.JobVersion("default", a.GetJob(), a.GetJobVersion()).GroupNamed(a.GetGroup()).GetTasks()
		if a.Wanted() && a.GetStatus() == berthv1.Alloc_running && tasks[len(tasks)-1].GetEnv()["V"] == version {
			if n++; a.Updating() {
				updating++
			}
		}
	}
	return n, updating
}

func (l *sidecarLab) await(what string, done func() bool) {
	l.t.Helper()
	for deadline := time.Now().Add(30 * time.Minute); !done(); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			l.t.Fatalf("waiting for %s: %v\n%s", what, l.status(), l.describe())
		}
	}
}

func (l *sidecarLab) awaitVersion(version string) {
	l.t.Helper()
	l.await("version "+version, func() bool {
		n, updating := l.with(version)
		return n == len(l.jobs)*sidecarInstances && updating == 0 && l.status().GetState() == workloadkind.SidecarCurrent && l.status().GetBlocked() == 0
	})
}

func (l *sidecarLab) wantUndisturbed() {
	l.t.Helper()
	if now := l.processes(); !maps.Equal(now, l.pids) {
		l.t.Fatalf("the jobs' own tasks were %v, and are %v\n%s", l.pids, now, l.describe())
	}
}

func TestSidecarUpdatesInPlace(t *testing.T) {
	inSidecarLab(t, func(l *sidecarLab) {
		l.setTask("2", nil, func(task *berthv1.Task) { task.Resources.MemoryMib = 32 })
		for pauseAt := 1; pauseAt < 16; pauseAt += sidecarInstances { // once within each job
			l.await(fmt.Sprint(pauseAt, " instances"), func() bool {
				n, updating := l.with("2")
				if updating > 1 {
					l.t.Fatalf("%d instances are updated at the same time", updating)
				}
				return n >= pauseAt
			})
			l.spec.Paused = true
			l.apply()
			before, _ := l.with("2")
			time.Sleep(90 * time.Second) // beyond the progress deadlines
			if after, _ := l.with("2"); after != before || l.status().GetState() != workloadkind.SidecarPaused {
				l.t.Fatalf("the pause at %d instances ended at %d: %v", before, after, l.status())
			}
			l.spec.Paused = false
			l.apply()
			if pauseAt == 5 {
				l.leader().crash()
				l.heal()
			}
		}
		l.awaitVersion("2")
		l.wantUndisturbed()
		for a := range l.leader().proc.Store().View().Allocs("") {
			if own, ship := a.GetTasks()[0], a.GetTasks()[1]; own.GetRestarts() != 0 || ship.GetRestarts() != 1 {
				l.t.Errorf("%s: its own task restarted %d times, and the sidecar %d times", a.Name(), own.GetRestarts(), ship.GetRestarts())
			}
		}
	})
}

func TestBadSidecarStopsAtTheFirstInstance(t *testing.T) {
	inSidecarLab(t, func(l *sidecarLab) {
		for _, job := range []string{"plain", "canary"}[:suite.Size(1, 2)] {
			l.spec.Jobs = []string{job}
			for _, bad := range []struct {
				config    map[string]any
				templates []*berthv1.Template
			}{
				{config: map[string]any{"run_for": "2s", "exit_code": 1}},
				{config: map[string]any{"start_error": "no such program"}},
				{templates: []*berthv1.Template{{Destination: "local/x", Data: `{{ (var "missing").x }}`}}},
			} {
				l.setTask("bad", bad.config, func(task *berthv1.Task) { task.Templates = bad.templates })
				l.await("the failure", func() bool { return l.status().GetState() == workloadkind.SidecarFailed })
				time.Sleep(90 * time.Second)
				if n, _ := l.with("bad"); n > 1 {
					l.t.Fatalf("%v has spread to %d instances of %s", bad, n, job)
				}
				l.spec.Tasks = l.status().GetStable()
				l.apply()
				l.await("the revert", func() bool {
					n, updating := l.with("1")
					return n == 16 && updating == 0 && l.status().GetState() == workloadkind.SidecarCurrent
				})
				l.wantUndisturbed()
			}
		}
	})
}

func TestSidecarReplacesAllocationsOnlyIfAllowed(t *testing.T) {
	inSidecarLab(t, func(l *sidecarLab) {
		second := proto.CloneOf(l.spec.GetTasks()[0])
		second.Name, second.Env = "second", map[string]string{"V": "added"}
		l.spec.Tasks = append(l.spec.Tasks, second)
		l.apply()
		l.await("blocked jobs", func() bool { return l.status().GetBlocked() == 4 })
		l.wantUndisturbed()

		l.spec.ReplaceAllocations = true
		l.apply()
		l.awaitVersion("added")

		_, err := berthv1.NewResourceServiceClient(l.user[l.leader().name]).DeleteResource(l.t.Context(), &berthv1.DeleteResourceRequest{Kind: "sidecar", Name: "logs"})
		if err != nil {
			l.t.Fatal(err)
		}
		l.await("the deletion", func() bool {
			return l.leader().proc.Store().View().Resource(workloadkind.Sidecar.Ref("", "logs")) == nil
		})
		if n, _ := l.with(""); n != 16 {
			l.t.Fatalf("%d instances run without the sidecar\n%s", n, l.describe())
		}
		l.waitConverged(l.jobs, time.Minute)
	})
}
