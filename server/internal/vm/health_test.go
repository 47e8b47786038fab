package vm

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestImportHealth(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		connected     bool
		idle, leading time.Duration
		want          string
	}{
		{false, time.Minute, 9 * time.Hour, ""},
		{false, time.Hour, 9 * time.Hour, "abandoned"},
		{false, time.Hour, time.Minute, ""}, // a new leader has not seen the client yet
		{true, time.Hour, 9 * time.Hour, ""},
		{true, 3 * time.Hour, 9 * time.Hour, "stalled"},
	} {
		var p feature.Problem
		judgeImport(&feature.Report{Now: now, Leading: c.leading}, &berthv1.VMImportProgress{Connected: c.connected, UpdateTime: timestamppb.New(now.Add(-c.idle))}, &p)
		if p.Settling != (c.want == "") || !strings.Contains(p.Summary, c.want) {
			t.Errorf("%+v: got %+v", c, p)
		}
	}
}

func TestVMsThatRunAsRoot(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		for i, name := range []string{"old", "new"} {
			tx.PutJob(&berthv1.Job{Namespace: "shop", Name: name, Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "vm", Driver: driver}}}}})
			tx.PutAlloc(&berthv1.Alloc{
				Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", i), Namespace: "shop", Job: name, Group: "g", NodeId: "n",
				Tasks: []*berthv1.TaskState{{Task: "vm", Hardware: &berthv1.VMHardware{StartedAsRoot: name == "old"}}},
			})
		}
	})
	r := &feature.Report{View: store.View()}
	if findRootVMs(r); len(r.Problems) != 1 || r.Problems[0].NextStep != "berth alloc restart -n shop 00000000-0000-4000-8000-000000000000" {
		t.Errorf("got %+v", r.Problems)
	}
}

func TestExposedVMDirectories(t *testing.T) {
	upgrade := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	before, after := upgrade.Add(-time.Hour), upgrade.Add(time.Hour)
	guest, sidecar := &berthv1.Task{Name: "vm", Driver: driver}, &berthv1.Task{Name: "sidecar", Driver: "exec"}
	templated := &berthv1.Task{Name: "vm", Driver: driver, Templates: []*berthv1.Template{{}}}
	store, allocs := state.New(), 0
	store.Update(1, after, func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "n", Attributes: map[string]string{"agent.isolates_since": upgrade.Format(time.RFC3339)}})
		// run stores a version of a job for each list of tasks, and an allocation of the last.
		run := func(name string, sticky bool, created, started time.Time, versions ...[]*berthv1.Task) {
			for i, tasks := range versions {
				group := &berthv1.Group{Name: "g", Tasks: tasks, Stateful: &berthv1.Stateful{StickyDisk: sticky}}
				tx.PutJob(&berthv1.Job{Namespace: "shop", Name: name, Version: uint64(i + 1), Groups: []*berthv1.Group{group}})
			}
			allocs++
			tx.PutAlloc(&berthv1.Alloc{
				Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", allocs), Namespace: "shop", Job: name, JobVersion: uint64(len(versions)), Group: "g", NodeId: "n",
				CreateTime: timestamppb.New(created), Tasks: []*berthv1.TaskState{{Task: "vm", Phase: berthv1.TaskState_started, StartTime: timestamppb.New(started)}},
			})
		}
		run("sidecar", false, before, before, []*berthv1.Task{guest, sidecar})
		run("template", false, before, before, []*berthv1.Task{templated})
		run("powered-on-again", false, before, after, []*berthv1.Task{guest, sidecar})
		run("former-vm", true, before, before, []*berthv1.Task{guest}, []*berthv1.Task{sidecar})
		run("alone", true, before, before, []*berthv1.Task{guest})
		run("never-a-vm", true, before, before, []*berthv1.Task{sidecar})
		run("not-sticky", false, before, before, []*berthv1.Task{guest}, []*berthv1.Task{sidecar})
		run("replaced", false, after, after, []*berthv1.Task{guest, sidecar})
		run("slow-leader-clock", false, upgrade.Add(-5*time.Second), upgrade.Add(time.Second), []*berthv1.Task{guest, sidecar})
	})
	r := &feature.Report{View: store.View()}
	findExposedDisks(r)
	var listed []string
	for _, p := range r.Problems {
		if listed = append(listed, p.Name); !strings.HasPrefix(p.NextStep, "berth alloc stop -n shop 0000") {
			t.Errorf("the next step of %s is %q", p.Name, p.NextStep)
		}
	}
	if want := []string{"former-vm", "powered-on-again", "sidecar", "template"}; !slices.Equal(listed, want) {
		t.Errorf("listed %q, want %q", listed, want)
	}
}
