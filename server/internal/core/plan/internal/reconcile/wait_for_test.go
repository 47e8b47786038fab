package reconcile

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// waitingJob returns a version of a job in which web waits for init, which runs once.
func waitingJob(version uint64, kind berthv1.Job_Type, condition string) *berthv1.Job {
	tasks := []*berthv1.Task{{Name: "t", Driver: "mock", Env: map[string]string{"V": fmt.Sprint(version)}}}
	return &berthv1.Job{Name: "j", Type: kind, Version: version, Status: berthv1.Job_running, Groups: []*berthv1.Group{
		{Name: "web", Tasks: tasks, GroupDependencies: []*berthv1.GroupDependency{{Name: "init", Condition: condition}}},
		{Name: "init", Tasks: tasks, Restart: &berthv1.RestartPolicy{On: "failure"}, Reschedule: &berthv1.ReschedulePolicy{Attempts: proto.Uint32(0)}},
	}}
}

func TestWaitFor(t *testing.T) {
	const service, batch = berthv1.Job_service, berthv1.Job_batch
	for _, tc := range []struct {
		kind      berthv1.Job_Type
		condition string
		allocs    []string // GROUP STATUS VERSION; the job's version is 2
		want      string
	}{
		{service, "", nil, "asks [init] held 0 running"},
		{service, "", []string{"init pending 2"}, "asks [] held 0 running"},
		{service, "", []string{"init running 2"}, "asks [web] held 0 running"},
		{service, "", []string{"init failed 2"}, "asks [web] held 0 running"},
		{service, "completed", []string{"init running 2"}, "asks [] held 0 running"},
		{service, "completed", []string{"init complete 2"}, "asks [web] held 0 running"},
		{service, "completed", []string{"init complete 2", "web running 2"}, "asks [] held 0 running"},
		{service, "completed", []string{"init failed 2"}, "asks [] held 1 running"},
		{service, "completed", []string{"init complete 1", "web running 1"}, "asks [init] held 0 running"},
		{service, "completed", []string{"init complete 2", "web running 1"}, "asks [web] held 0 running"},
		{batch, "completed", []string{"init complete 2"}, "asks [web] held 0 running"},
		{batch, "completed", []string{"init failed 2"}, "asks [] held 0 dead"},
	} {
		w := newWorld(t)
		w.nodes["n"] = &berthv1.Node{Id: "n", Status: berthv1.Node_ready}
		w.jobs[1], w.jobs[2] = waitingJob(1, tc.kind, tc.condition), waitingJob(2, tc.kind, tc.condition)
		w.in.Job = w.jobs[2]
		for _, text := range tc.allocs {
			f := strings.Fields(text)
			w.allocs = append(w.allocs, &berthv1.Alloc{
				Id: text, NodeId: "n", Group: f[0], Status: berthv1.Alloc_Status(berthv1.Alloc_Status_value[f[1]]), JobVersion: w.number(f[2], 0),
				Tasks: []*berthv1.TaskState{{Task: "t", StartTime: timestamppb.New(now)}},
			})
		}
		if tc.kind == service && !slices.Contains(tc.allocs, "web running 1") {
			w.jobs[2].Groups[0].Stateful = &berthv1.Stateful{Order: "parallel"}
			if r := Reconcile(w.in); (len(r.Asks) == 0) != strings.Contains(tc.want, "[]") {
				t.Errorf("stateful, %q, %q: got %d asks, want %q", tc.condition, tc.allocs, len(r.Asks), tc.want)
			}
			w.jobs[2].Groups[0].Stateful = nil
		}
		r := Reconcile(w.in)
		var asks []string
		for _, ask := range r.Asks {
			asks = append(asks, ask.Group.GetName())
		}
		if got := fmt.Sprintf("asks %v held %d %s", asks, r.Held, r.Status.Status); got != tc.want {
			t.Errorf("%s, %q, %q: got %q, want %q", tc.kind, tc.condition, tc.allocs, got, tc.want)
		}
		if waits := !slices.Contains(asks, "web") && !slices.Contains(tc.allocs, "web running 2"); waits && !r.Rolling {
			t.Errorf("%q: the job is not evaluated again when init starts", tc.allocs)
		}
	}
}

// A finished instance keeps its result through updates of other groups, but not through a stop.
func TestFinishedInstanceRunsAgainAfterStop(t *testing.T) {
	for _, kind := range []berthv1.Job_Type{berthv1.Job_service, berthv1.Job_batch} {
		for stopped, want := range map[bool]int{false: 0, true: 1} {
			w := newWorld(t)
			w.nodes["n"] = &berthv1.Node{Id: "n", Status: berthv1.Node_ready}
			for v := uint64(1); v <= 3; v++ {
				w.jobs[v] = waitingJob(1, kind, "")
				w.jobs[v].Version, w.jobs[v].Groups = v, w.jobs[v].GetGroups()[1:]
			}
			w.jobs[2].Stopped, w.in.Job = stopped, w.jobs[3]
			w.allocs = append(w.allocs, &berthv1.Alloc{Id: "a", NodeId: "n", Group: "init", Status: berthv1.Alloc_complete, JobVersion: 1})
			if asks, added := len(Reconcile(w.in).Asks), int(Totals(w.in, nil)["init"].GetAdded()); asks != want || added != want {
				t.Errorf("%s, stopped %t: %d asks and %d added, want %d", kind, stopped, asks, added, want)
			}
		}
	}
}
