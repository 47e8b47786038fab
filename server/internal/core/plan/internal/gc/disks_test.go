package gc

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// An allocation with a sticky disk is kept until a successor's task has started, regardless of
// retention. Without a sticky disk, it expires normally.
func TestWantedDiskIsKept(t *testing.T) {
	id := func(i int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", i) }
	ran := []*berthv1.TaskState{{Task: "t", StartTime: timestamppb.New(now)}}
	for _, tc := range []struct {
		name   string
		sticky bool
		ran    []bool // for each allocation, oldest first; the last is wanted
		want   []string
	}{
		{"its successor has not run", true, []bool{true, false}, nil},
		{"its successor runs", true, []bool{true, true}, []string{id(0)}},
		{"an allocation in between never ran", true, []bool{true, false, false}, nil},
		{"the one after that runs", true, []bool{true, false, true}, []string{id(0), id(1)}},
		{"no sticky disk", false, []bool{true, false}, []string{id(0)}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := state.New()
			s.Update(1, now, func(tx *state.Tx) {
				tx.PutJob(&berthv1.Job{Namespace: "default", Name: "db", Version: 1, Status: berthv1.Job_running,
					Groups: []*berthv1.Group{{Name: "g", Stateful: &berthv1.Stateful{StickyDisk: tc.sticky}}}})
				for i, has := range tc.ran {
					a := &berthv1.Alloc{Id: id(i), Namespace: "default", Job: "db", JobVersion: 1, Group: "g", NodeId: "n1", ModifyTime: timestamppb.New(now)}
					if i > 0 {
						a.PreviousAlloc = id(i - 1)
					}
					if has {
						a.Tasks = ran
					}
					if i < len(tc.ran)-1 {
						a.Status, a.Desired, a.NextAlloc = berthv1.Alloc_complete, berthv1.Alloc_stop, id(i+1)
					}
					tx.PutAlloc(a)
				}
			})
			for _, keep := range []Keep{{Job: -1, Alloc: -1}, Keep{}.WithDefaults()} {
				got := Find(s.View(), now.Add(24*time.Hour), keep).Allocs
				if slices.Sort(got); !slices.Equal(got, tc.want) {
					t.Errorf("collected %v, want %v", got, tc.want)
				}
			}
		})
	}
}

// The disk of a stopped, purged or scaled-down instance is kept for its version's recycle period,
// regardless of retention, unless it is discarded.
func TestDiskRecyclePeriod(t *testing.T) {
	const id, day = "00000000-0000-4000-8000-000000000001", 24 * time.Hour
	for _, tc := range []struct {
		name string
		job  *berthv1.Job
		kept time.Duration
	}{
		{"stopped", &berthv1.Job{Stopped: true, Status: berthv1.Job_dead}, 3 * day},
		{"purged", &berthv1.Job{Stopped: true, Purge: true, Status: berthv1.Job_dead}, 3 * day},
		{"discarded", &berthv1.Job{Stopped: true, Purge: true, Discarded: true, Status: berthv1.Job_dead}, 0},
		{"scaled away", &berthv1.Job{Status: berthv1.Job_running}, 3 * day},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := state.New()
			s.Update(1, now, func(tx *state.Tx) {
				none := uint32(0)
				tc.job.Namespace, tc.job.Name, tc.job.Version = "default", "db", 1
				tc.job.Groups = []*berthv1.Group{{Name: "g", Count: &none, Stateful: &berthv1.Stateful{StickyDisk: true, Recycle: durationpb.New(3 * day)}}}
				tx.PutJob(tc.job)
				tx.PutAlloc(&berthv1.Alloc{Id: id, Namespace: "default", Job: "db", JobVersion: 1, Group: "g", NodeId: "n1", ModifyTime: timestamppb.New(now),
					Status: berthv1.Alloc_complete, Desired: berthv1.Alloc_stop, Tasks: []*berthv1.TaskState{{Task: "t", StartTime: timestamppb.New(now)}}})
			})
			for _, after := range []time.Duration{time.Minute, 3*day - time.Minute, 3*day + time.Minute} {
				got := Find(s.View(), now.Add(after), Keep{Job: -1, Alloc: -1}).Allocs
				if kept := len(got) == 0; kept != (after < tc.kept) {
					t.Errorf("after %s, collected %v", after, got)
				}
			}
		})
	}
}
