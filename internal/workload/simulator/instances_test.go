package simulator

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// lasting gives a job instances that run for some minutes each.
func lasting(minutes ...int) func(*Job) {
	return func(j *Job) {
		j.Count, j.MaxRunTime = len(minutes), 0
		for _, m := range minutes {
			j.Instances = append(j.Instances, Lifetime{RunTime: time.Duration(m) * time.Minute})
		}
	}
}

// nodeAt returns a change to a node like that of oneNode.
func nodeAt(t *testing.T, at int, id string, status berthv1.Node_Status) Change {
	n := proto.CloneOf(oneNode(t).NodeAt(0))
	n.Id, n.Name, n.Status = id, id, status
	return Change{Time: minute(at), Put: &berthv1.SchedulingTrace_Settings{Nodes: []*berthv1.Node{n}}}
}

func TestInstancesHaveTheirOwnRunTimes(t *testing.T) {
	wantStarts(t, Config{Jobs: []Job{job(t, "array", 4, 0, lasting(5, 20, 1, 1))}, Until: minute(26)}, "array@0 array@5 array@25")
}

func TestCancelledJobReleasesItsHoldAndItsDependents(t *testing.T) {
	cancelled := job(t, "cancelled", 4, 0, lasting(10), func(j *Job) { j.Instances[0].Until = minute(7) })
	after := job(t, "after", 1, 0, lasting(1), func(j *Job) { j.After = []int{1} })
	wantStarts(t, Config{Jobs: []Job{job(t, "first", 2, 60), cancelled, job(t, "long", 1, 90), after}}, "first@0 long@7 after@7")
}

func TestRunningInstanceKeepsItsNodeAndItsProgress(t *testing.T) {
	for node, want := range map[string]string{"n1": "old@0 new@4", "removed": "new@0 old@10 last@14"} {
		old := job(t, "old", 4, 0, lasting(10), func(j *Job) {
			j.Instances[0].Recorded = []Recorded{{minute(-6), []Site{{NodeID: node}}}}
		})
		jobs := []Job{job(t, "new", 4, 10), old}
		if node == "removed" {
			jobs = append(jobs, job(t, "last", 4, 1))
		}
		wantStarts(t, Config{Jobs: jobs}, want)
	}
}

func TestNodesChange(t *testing.T) {
	jobs := func(checkpoints bool) []Job {
		return []Job{job(t, "a", 4, 0, lasting(30), func(j *Job) { j.Checkpoints = checkpoints }), job(t, "b", 4, 0, lasting(10), func(j *Job) { j.Submit = minute(25) })}
	}
	outage := []Change{nodeAt(t, 10, "n1", berthv1.Node_down), nodeAt(t, 20, "n1", berthv1.Node_ready)}
	wantStarts(t, Config{Jobs: jobs(false), Changes: outage}, "a@0 a@20 b@50")
	wantStarts(t, Config{Jobs: jobs(true), Changes: outage}, "a@0 a@20 b@40")
	wantStarts(t, Config{Jobs: jobs(false), Changes: []Change{nodeAt(t, 27, "n2", berthv1.Node_ready)}}, "a@0 b@27")
	replaced := nodeAt(t, 10, "n2", berthv1.Node_ready)
	replaced.Deleted = &berthv1.SchedulingTrace_Settings{Nodes: []*berthv1.Node{{Id: "n1"}}}
	wantStarts(t, Config{Jobs: jobs(false), Changes: []Change{replaced}}, "a@0 a@10 b@40")
}

func TestAllocationWaitsForItsNode(t *testing.T) {
	patient := func(j *Job) { j.LostAfter = 5 * time.Minute }
	for back, want := range map[int]string{14: "a@0 b@14", 16: "a@0 b@16 a@17"} {
		jobs := []Job{job(t, "a", 4, 0, lasting(12), patient), job(t, "b", 4, 1)}
		wantStarts(t, Config{Jobs: jobs, Changes: []Change{nodeAt(t, 10, "n1", berthv1.Node_down), nodeAt(t, back, "n1", berthv1.Node_ready)}}, want)
	}
}

func TestSilentNodeReportsNoExit(t *testing.T) {
	down := nodeAt(t, 10, "n1", berthv1.Node_down)
	changes := []Change{nodeAt(t, 1, "n2", berthv1.Node_ready), {Time: minute(8), Silent: "n1"}, down}
	jobs := []Job{job(t, "a", 4, 0, lasting(9), func(j *Job) { j.LostAfter = 5 * time.Minute })}
	wantStarts(t, Config{Jobs: jobs, Changes: changes}, "a@0 a@15")
	down.Put.Nodes[0].StatusTime = timestamppb.New(minute(9))
	wantStarts(t, Config{Jobs: jobs, Changes: changes}, "a@0 a@14")
}

func TestInstanceGetsItsRecordedNodeOnlyAtItsRecordedTime(t *testing.T) {
	nodeOf := func(recorded Recorded) (node string) {
		j := job(t, "a", 1, 0, lasting(5), func(j *Job) { j.Instances[0].Recorded = []Recorded{recorded} })
		cfg := Config{Now: epoch, Fleet: oneNode(t), Jobs: []Job{j}, Changes: []Change{nodeAt(t, 0, "n2", berthv1.Node_ready)}, FollowRecorded: true}
		_ = Run(t.Context(), cfg, func(s Start) bool { node = s.Placements[0].NodeID; return true })
		return node
	}
	own := nodeOf(Recorded{epoch, []Site{{NodeID: "removed"}}})
	for _, node := range []string{"n1", "n2"} {
		sites := []Site{{NodeID: node}}
		if now, late := nodeOf(Recorded{epoch, sites}), nodeOf(Recorded{minute(1), sites}); now != node || late != own || own == "" {
			t.Errorf("recorded on %s: got %q at its time and %q at another; the scheduler chooses %q", node, now, late, own)
		}
	}
}

func TestDrainMovesOnlyServices(t *testing.T) {
	drain := nodeAt(t, 10, "n1", berthv1.Node_ready)
	drain.Put.Nodes[0].Eligibility, drain.Put.Nodes[0].Drain = berthv1.Node_ineligible, &berthv1.Drain{StartTime: timestamppb.New(minute(10))}
	jobs := []Job{job(t, "web", 1, 0, lasting(0), func(j *Job) { j.Endless = true }), job(t, "batch", 1, 0, lasting(30))}
	wantStarts(t, Config{Jobs: jobs, Changes: []Change{nodeAt(t, 5, "n2", berthv1.Node_ready), drain}}, "web@0 batch@0 web@10")
}

func TestSettingsChange(t *testing.T) {
	put := func(at int, s *berthv1.SchedulingTrace_Settings) Change { return Change{Time: minute(at), Put: s} }
	quota := func(at int, milli uint64) Change {
		return put(at, &berthv1.SchedulingTrace_Settings{Namespaces: []*berthv1.Namespace{{Name: "lab", Quota: &berthv1.Quota{CpuMilli: milli}}}})
	}
	pause := func(at int, paused bool) Change {
		return put(at, &berthv1.SchedulingTrace_Settings{Scheduler: &berthv1.SchedulerConfig{Paused: paused}})
	}
	jobs := []Job{job(t, "array", 1, 0, lasting(60, 60, 60))}
	wantStarts(t, Config{Jobs: jobs, Changes: []Change{quota(0, 1000), quota(5, 2000)}}, "array@0 array@5 array@60")
	wantStarts(t, Config{Jobs: jobs, Changes: []Change{pause(0, true), pause(9, false)}}, "array@9 array@9 array@9")
}

// Whatever interrupts or cancels them, instances start only while they are idle and wanted, and all others finish.
func TestEveryInstanceFinishesOrIsCancelled(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		between := func(low, high int) int { return rapid.IntRange(low, high).Draw(r, "n") }
		cfg := Config{Now: epoch, Fleet: oneNode(t)}
		for i := range between(1, 8) {
			j := job(t, fmt.Sprint("j", i), uint32(between(1, 4)), 0, func(j *Job) { j.Priority, j.Preempts = uint32(between(1, 3)), true },
				lasting(rapid.SliceOfN(rapid.IntRange(1, 9), 1, 4).Draw(r, "minutes")...))
			j.Submit, j.MaxParallel = minute(between(0, 12)), between(1, j.Count)
			j.LostAfter = time.Duration(between(0, 3)) * time.Minute
			j.Count, j.Backlog = j.MaxParallel, j.Count-j.MaxParallel
			for k := range j.Instances {
				if between(0, 2) == 0 {
					j.Instances[k].Until = minute(between(1, 25))
				}
			}
			if i > 0 && between(0, 3) == 0 {
				j.After = []int{between(0, i-1)}
			}
			cfg.Jobs = append(cfg.Jobs, j)
		}
		down := between(0, 20)
		cfg.Changes = []Change{nodeAt(t, down, "n1", berthv1.Node_down), nodeAt(t, down+between(0, 5), "n1", berthv1.Node_ready)}
		runs, done, finished := map[[2]int]bool{}, map[[2]int]bool{}, map[int]int{}
		cfg.Stopped = func(s Stop) { runs[[2]int{s.Job, s.Instance}], done[[2]int{s.Job, s.Instance}] = false, !s.Interrupted }
		cfg.Finished = func(job int) { finished[job]++ }
		_ = Run(t.Context(), cfg, func(s Start) bool {
			key, until := [2]int{s.Job, s.Instance}, cfg.Jobs[s.Job].Instances[s.Instance].Until
			if runs[key] || done[key] || !until.IsZero() && !s.Time.Before(until) {
				r.Fatalf("instance %v started at %v", key, s.Time)
			}
			runs[key] = true
			return true
		})
		for i, j := range cfg.Jobs {
			for k, in := range j.Instances {
				if key := [2]int{i, k}; runs[key] || !done[key] && in.Until.IsZero() || finished[i] != 1 {
					r.Fatalf("instance %v: runs %t, done %t; its job finished %d times", key, runs[key], done[key], finished[i])
				}
			}
		}
	})
}
