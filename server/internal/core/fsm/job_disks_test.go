package fsm

import (
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// withStorageQuota returns a world whose quota fits two instances of the returned job.
func withStorageQuota(t *testing.T) (*world, func(name string) *berthv1.Job) {
	w := newWorld(t)
	w.index++
	w.store.Update(w.index, time.Time{}, func(tx *state.Tx) {
		tx.SetFeatureLevel(volumerules.JobDiskLevel)
		tx.PutNamespace(&berthv1.Namespace{Name: "default", Quota: &berthv1.Quota{StorageMib: 100}})
	})
	return w, func(name string) *berthv1.Job {
		job, err := jobspec.Parse([]byte(`job "`+name+`" {
			group "g" {
				task "vm" {
					driver = "qemu"
					config {
						kernel = "/k"
						disk "data" { size = "40MiB" }
					}
				}
			}
		}`), jobspec.Options{})
		if err != nil {
			t.Fatal(err)
		}
		return jobspec.Canonicalize(job)
	}
}

func TestChildrenStayWithinTheStorageQuota(t *testing.T) {
	w, vmJob := withStorageQuota(t)
	if err := w.register(scheduled(second(0))); err != nil {
		t.Fatal(err)
	}
	for i, name := range []string{"a", "b", "c"} {
		run := &berthv1.ScheduleRun{Job: "tick", Time: second(i + 1), Child: vmJob(name)}
		if name == "c" {
			run.Replaced = []string{"a"}
		}
		if err := w.run(run); err != nil {
			t.Fatal(err)
		}
	}
	if skipped := w.job("tick").GetLastSkipped(); w.job("b") == nil || w.job("c") != nil || w.job("a").GetStopped() || !strings.Contains(skipped.GetReason(), "storage quota") {
		t.Errorf("the third run is %v, and the last skipped one %v", w.job("c"), skipped)
	}
	if err := w.run(&berthv1.ScheduleRun{Job: "tick", Child: vmJob("forced")}); !problem.Is(err, problem.Exhausted) || w.job("forced") != nil {
		t.Errorf("a forced run: %v", err)
	}
}

func TestAutoscalingStaysWithinTheStorageQuota(t *testing.T) {
	w, vmJob := withStorageQuota(t)
	job := vmJob("web")
	job.Groups[0].Scaling = &berthv1.Scaling{Max: 9, Targets: []*berthv1.ScalingTarget{{Metric: "cpu"}}}
	if err := w.register(&berthv1.JobRegistered{Job: job}); err != nil {
		t.Fatal(err)
	}
	scale := func(from, to uint32) error {
		return w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_GroupScaled{GroupScaled: &berthv1.GroupScaled{
			SpecRevision: w.job("web").GetSpecRevision(), Event: &berthv1.ScalingEvent{Namespace: "default", Job: "web", Group: "g", Previous: from, Count: to},
		}}})
	}
	if err := scale(1, 3); !problem.Is(err, problem.Exhausted) {
		t.Errorf("beyond the quota: %v", err)
	}
	if err := scale(1, 2); err != nil {
		t.Error(err)
	}
}
