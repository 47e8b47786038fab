package simulator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

var epoch = time.Unix(0, 0)

// oneNode returns a fleet with one node of 4 CPUs.
func oneNode(t *testing.T) *scheduler.Fleet {
	f := scheduler.NewFleet()
	_, err := f.UpsertNode(&berthv1.Node{Id: "n1", Name: "n1", Status: berthv1.Node_ready, Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
		Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{MemoryMib: 4096, Cores: []string{"0", "1", "2", "3"}}}}})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// job returns a job of one instance that runs to its limit.
func job(t *testing.T, name string, cpus uint32, minutes int, modify ...func(*Job)) Job {
	limit := time.Duration(minutes) * time.Minute
	j := Job{Namespace: "lab", Priority: 50, Count: 1, Shape: fmt.Sprint(cpus), MaxRunTime: limit, RunTime: limit}
	for _, m := range modify {
		m(&j)
	}
	group := &berthv1.Group{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "exec", Resources: &berthv1.Resources{CpuMilli: 1000 * cpus, MemoryMib: 64}}}}
	g, err := scheduler.Compile(&berthv1.Job{Namespace: j.Namespace, Name: name, Type: berthv1.Job_batch, Priority: j.Priority, Groups: []*berthv1.Group{group}}, group)
	if err != nil {
		t.Fatal(err)
	}
	j.Asks = []*scheduler.Ask{{Group: g, Count: 1, Silent: true}}
	return j
}

func minute(n int) time.Time { return epoch.Add(time.Duration(n) * time.Minute) }

// wantStarts compares the starts with a list of "job@minute". A rough start ends in "~".
func wantStarts(t *testing.T, cfg Config, want string) {
	t.Helper()
	if cfg.Now = epoch; cfg.Fleet == nil {
		cfg.Fleet = oneNode(t)
	}
	var got []string
	err := Run(t.Context(), cfg, func(s Start) bool {
		text := fmt.Sprintf("%s@%.0f", cfg.Jobs[s.Job].Asks[0].Group.Key.Job, s.Time.Sub(epoch).Minutes())
		if s.Rough {
			text += "~"
		}
		got = append(got, text)
		return len(got) < 1000
	})
	if err != nil || strings.Join(got, " ") != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}

func TestBackfill(t *testing.T) {
	jobs := []Job{job(t, "first", 2, 60), job(t, "large", 4, 10), job(t, "long", 2, 61), job(t, "short", 2, 30)}
	wantStarts(t, Config{Jobs: jobs}, "first@0 short@0 large@60 long@70")
	wantStarts(t, Config{Jobs: jobs, NoHolds: true}, "first@0 long@0 short@60 large@90")
}

func TestJobThatCannotStartBlocksNothing(t *testing.T) {
	service := job(t, "service", 1, 0, func(j *Job) { j.Endless = true })
	wantStarts(t, Config{Jobs: []Job{service, job(t, "whole", 4, 10), job(t, "huge", 5, 10), job(t, "small", 3, 10)}}, "service@0 small@0")
}

func TestBacklogKeepsTheParallelism(t *testing.T) {
	array := job(t, "array", 1, 10, func(j *Job) { j.Count, j.Backlog = 2, 3 })
	wantStarts(t, Config{Jobs: []Job{array}}, "array@0 array@0 array@10 array@10 array@20")
}

func TestQuotaIsHeldForTheFirstJob(t *testing.T) {
	fleet := oneNode(t)
	fleet.SetQuota("lab", &berthv1.Quota{CpuMilli: 2000}, func(func(*berthv1.Alloc) bool) {})
	wantStarts(t, Config{Fleet: fleet, Jobs: []Job{job(t, "first", 1, 10), job(t, "large", 2, 10), job(t, "small", 1, 30)}}, "first@0 large@10 small@20")
}

func TestPreemptedJobStartsAgain(t *testing.T) {
	urgent := job(t, "urgent", 4, 10, func(j *Job) { j.Priority, j.Preempts, j.Submit = 90, true, minute(5) })
	wantStarts(t, Config{Jobs: []Job{job(t, "low", 2, 60), urgent}}, "low@0 urgent@5 low@15")
}

func TestReservationDelaysAStart(t *testing.T) {
	r := &berthv1.Reservation{Name: "r", NodeIds: []string{"n1"}, StartTime: timestamppb.New(minute(5)), EndTime: timestamppb.New(minute(30))}
	wantStarts(t, Config{Reservations: []*berthv1.Reservation{r}, Jobs: []Job{job(t, "a", 4, 10), job(t, "b", 4, 10)}}, "a@0 b@30")
}

func TestRelaxedAsksApplyFromTheirTime(t *testing.T) {
	picky := job(t, "picky", 4, 10)
	picky.Relaxed, picky.RelaxAfter, picky.Waited = job(t, "picky", 2, 10).Asks, 8*time.Minute, 3*time.Minute
	wantStarts(t, Config{Jobs: []Job{job(t, "first", 2, 60), picky}}, "first@0 picky@5")
}

func TestDependentJoinsTheQueueAfterItsJobs(t *testing.T) {
	last := job(t, "last", 1, 10, func(j *Job) { j.After = []int{1, 2} })
	wantStarts(t, Config{Jobs: []Job{last, job(t, "a", 1, 10), job(t, "b", 1, 30)}}, "a@0 b@0 last@30")
}

// oneAtATime admits the jobs below index 2 only while none of them runs.
type oneAtATime struct{ running [3]int }

func (g *oneAtATime) Admits(job int) bool                { return job >= 2 || g.running[0]+g.running[1] == 0 }
func (g *oneAtATime) Granted(job int, _ *berthv1.Alloc)  { g.running[job]++ }
func (g *oneAtATime) Released(job int, _ *berthv1.Alloc) { g.running[job]-- }

func TestGateKeepsAJobWaiting(t *testing.T) {
	wantStarts(t, Config{Gate: &oneAtATime{}, Jobs: []Job{job(t, "a", 2, 10), job(t, "b", 2, 10), job(t, "c", 2, 30)}}, "a@0 c@0 b@10")
}

func TestSpentBudgetStartsJobsInOrder(t *testing.T) {
	var jobs []Job
	for i := range 400 {
		jobs = append(jobs, job(t, fmt.Sprint("job-", i), uint32(1+3*(i%2)), 10+i%7))
	}
	for budget, all := range map[int]bool{20_000: true, 400: false} {
		started, lastRough := 0, -1
		err := Run(t.Context(), Config{Now: epoch, Fleet: oneNode(t), Jobs: jobs, Budget: budget}, func(s Start) bool {
			if started++; s.Rough && s.Job < lastRough {
				t.Errorf("job %d started after job %d", s.Job, lastRough)
			} else if s.Rough {
				lastRough = s.Job
			}
			return true
		})
		if err != nil || lastRough < 0 || (started == len(jobs)) != all {
			t.Errorf("budget %d: %d jobs started, the last rough one was %d: %v", budget, started, lastRough, err)
		}
	}
}
