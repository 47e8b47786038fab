package simulator

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// gangStream is a stream of jobs for nodes with 8 CPUs. e2e/testdata/slurm/gang_stream.py describes its files.
type gangStream struct {
	switches, perSwitch int
	jobs                []streamJob
}

// streamJob has its times in seconds.
type streamJob struct{ arrival, nodes, cpus, runTime, limit int }

// streamStart is how long a job waited, in seconds, and how many switches it spanned.
type streamStart struct{ wait, switches int }

// readGangStream returns a stream, and the starts of its jobs on Slurm.
func readGangStream(t *testing.T, path string) (s gangStream, slurm []streamStart) {
	lines := func(path string) []string {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return slices.Collect(strings.Lines(string(data)))
	}
	scan := func(line string, fields ...any) {
		if _, err := fmt.Sscan(line, fields...); err != nil {
			t.Fatalf("%s: %q: %v", path, line, err)
		}
	}
	jobs, starts := lines(path), lines(path+".slurm")
	if len(starts) != len(jobs)-1 {
		t.Fatalf("%s: Slurm started %d of %d jobs", path, len(starts), len(jobs)-1)
	}
	scan(jobs[0], &s.switches, &s.perSwitch)
	s.jobs, slurm = make([]streamJob, len(starts)), make([]streamStart, len(starts))
	for i := range starts {
		j := &s.jobs[i]
		scan(jobs[i+1], &j.arrival, &j.nodes, &j.cpus, &j.runTime, &j.limit)
		scan(starts[i], &slurm[i].wait, &slurm[i].switches)
	}
	return s, slurm
}

func (s gangStream) fleet(t *testing.T) *scheduler.Fleet {
	f := scheduler.NewFleet()
	for i := range s.switches * s.perSwitch {
		leaf := fmt.Sprint("s", i/s.perSwitch)
		name := fmt.Sprint(leaf, "n", i)
		_, err := f.UpsertNode(&berthv1.Node{Id: name, Name: name, Status: berthv1.Node_ready, Meta: map[string]string{"switch": leaf, "spine": "spine"},
			Drivers:  []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
			Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{MemoryMib: 8192, Cores: strings.Fields("0 1 2 3 4 5 6 7")}}}})
		if err != nil {
			t.Fatal(err)
		}
	}
	return f
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// compile returns the job as the servers pass it to the simulator.
func (j streamJob) compile(t *testing.T, name string) Job {
	group := &berthv1.Group{Name: "g", Count: new(uint32(j.nodes)), Gang: j.nodes > 1,
		Tasks: []*berthv1.Task{{Name: "t", Driver: "exec", Resources: &berthv1.Resources{CpuMilli: uint32(1000 * j.cpus), MemoryMib: 64}}}}
	g, err := scheduler.Compile(&berthv1.Job{Namespace: "lab", Name: name, Type: berthv1.Job_batch, Priority: 50,
		MaxRunTime: durationpb.New(seconds(j.limit)), Groups: []*berthv1.Group{group}}, group)
	if err != nil {
		t.Fatal(err)
	}
	job := Job{Namespace: "lab", Priority: 50, Submit: epoch.Add(seconds(j.arrival)), MaxRunTime: seconds(j.limit), RunTime: seconds(j.runTime),
		Asks: []*scheduler.Ask{{Group: g, Count: j.nodes, Silent: true}}, Count: 1, Shape: fmt.Sprint(j.nodes, g.Shape())}
	if wait := g.LocalityWait(); wait > 0 {
		job.Relaxed, job.RelaxAfter = []*scheduler.Ask{{Group: g.Relaxed(), Count: j.nodes, Silent: true}}, wait
	}
	return job
}

// simulate returns the starts of the jobs on Berth.
func (s gangStream) simulate(t *testing.T) []streamStart {
	cfg := Config{Now: epoch, Fleet: s.fleet(t)}
	for i, j := range s.jobs {
		cfg.Jobs = append(cfg.Jobs, j.compile(t, fmt.Sprint(i)))
	}
	starts := make([]streamStart, len(s.jobs))
	err := Run(t.Context(), cfg, func(start Start) bool {
		leaves := map[string]bool{}
		for _, p := range start.Placements {
			leaf, _, _ := strings.Cut(p.NodeName, "n")
			leaves[leaf] = true
		}
		starts[start.Job] = streamStart{wait: int(start.Time.Sub(cfg.Jobs[start.Job].Submit).Seconds()), switches: len(leaves)}
		return true
	})
	if i := slices.Index(starts, streamStart{}); err != nil || i >= 0 {
		t.Fatalf("job %d has not started: %v", i, err)
	}
	return starts
}

// streamScore sums up the starts of one scheduler. gangs counts those that are small enough for one switch. used and
// capacity are CPU seconds until the last arrival, so work that is still queued then is lost.
type streamScore struct{ jobs, wait, gangs, split, used, capacity float64 }

func (sum *streamScore) add(s gangStream, starts []streamStart) {
	end := s.jobs[len(s.jobs)-1].arrival
	sum.capacity += float64(end * s.switches * s.perSwitch * 8)
	for i, j := range s.jobs {
		sum.jobs, sum.wait = sum.jobs+1, sum.wait+float64(starts[i].wait)
		sum.used += float64(j.nodes * j.cpus * max(0, min(j.runTime, end-j.arrival-starts[i].wait)))
		if j.nodes > 1 && j.nodes <= s.perSwitch {
			sum.gangs, sum.split = sum.gangs+1, sum.split+float64(min(starts[i].switches-1, 1))
		}
	}
}

func (sum *streamScore) String() string {
	return fmt.Sprintf("splits %.1f%% of %.0f gangs, utilisation %.1f%%, mean wait %.0f min",
		100*sum.split/sum.gangs, sum.gangs, 100*sum.used/sum.capacity, sum.wait/sum.jobs/60)
}

// Berth splits at most half as many gangs as Slurm with topology/tree, at 0.98 times its utilisation or more, over all
// streams. The streams MIX-SEED and Slurm's starts are those that hack/bench-topology has left in $BERTH_STREAMS, or in
// testdata.
func TestGangsAreSplitHalfAsOftenAsOnSlurm(t *testing.T) {
	suite.Full(t)
	paths, _ := filepath.Glob(filepath.Join(cmp.Or(os.Getenv("BERTH_STREAMS"), "testdata/streams"), "*.slurm"))
	if len(paths) == 0 {
		t.Fatal("there are no streams")
	}
	type comparison struct{ berth, slurm streamScore }
	scores := map[string]*comparison{}
	for _, path := range paths {
		s, slurm := readGangStream(t, strings.TrimSuffix(path, ".slurm"))
		berth := s.simulate(t)
		mix, _, _ := strings.Cut(filepath.Base(path), "-")
		for _, key := range []string{mix, "all"} {
			if scores[key] == nil {
				scores[key] = &comparison{}
			}
			scores[key].berth.add(s, berth)
			scores[key].slurm.add(s, slurm)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(scores)) {
		berth, slurm := &scores[key].berth, &scores[key].slurm
		split, used := berth.split/slurm.split, berth.used/slurm.used
		t.Logf("%s: %.2f x-split, %.3f x-utilisation\nBerth %v\nSlurm %v", key, split, used, berth, slurm)
		if key == "all" && (split > 0.5 || used < 0.98) {
			t.Error("want x-split at most 0.5, and x-utilisation at least 0.98")
		}
	}
}
