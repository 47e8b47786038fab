package plan

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/workload/runtimes"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// replay runs batch jobs on the real loop, and jumps from one exit to the next.
type replay struct {
	*cluster
	random *rand.Rand
	// runTimes lists the jobs that finish before their limits.
	runTimes map[string]time.Duration
	// starts lists when the allocations of each job were placed.
	starts   map[string][]time.Time
	seen     map[string]bool
	finished []runtimes.Sample
}

const replayNodes = 8

func newReplay(c *cluster, seed uint64) *replay {
	for i := range replayNodes {
		c.node(fmt.Sprint("n", i), 8000, 8000)
	}
	return &replay{cluster: c, random: rand.New(rand.NewPCG(seed, 0)), runTimes: map[string]time.Duration{}, starts: map[string][]time.Time{}, seen: map[string]bool{}}
}

// between returns a log-uniform duration.
func (r *replay) between(low, high time.Duration) time.Duration {
	return time.Duration(float64(low) * math.Pow(float64(high)/float64(low), r.random.Float64()))
}

// sized returns a batch job of 1 to 8 CPUs, or a gang of 2 or 4 whole nodes.
func (r *replay) sized(name string) *berthv1.Job {
	size := [][2]uint32{{1, 1}, {1, 1}, {1, 1}, {1, 2}, {1, 2}, {1, 4}, {1, 4}, {1, 8}, {2, 8}, {4, 8}}[r.random.IntN(10)]
	job := newJob(name, size[0], 1000*size[1], asBatch)
	job.Groups[0].Gang = size[0] > 1
	return job
}

// step lets the loop and the agents react, and returns the time of the next exit, or zero.
func (r *replay) step() (next time.Time) {
	for pass(20 * time.Millisecond); r.agents(); {
		pass(20 * time.Millisecond)
	}
	var done []string
	view := r.store.View()
	for row := range view.AllocRowsAsStored() {
		if row.Terminal() {
			continue
		}
		a, job := row.Alloc(), view.Job(row.Namespace(), row.Job())
		began := a.GetCreateTime().AsTime()
		if !r.seen[a.GetId()] {
			r.seen[a.GetId()], r.starts[a.GetJob()] = true, append(r.starts[a.GetJob()], began)
		}
		runTime, early := r.runTimes[a.GetJob()]
		if !early {
			runTime = job.GetMaxRunTime().AsDuration() // the loop stops it
		}
		exit := began.Add(runTime)
		if next.IsZero() || exit.Before(next) {
			next = exit
		}
		if early && !exit.After(time.Now()) {
			if done = append(done, a.GetId()); a.GetIndex() == 0 {
				r.finished = append(r.finished, runtimes.Sample{Kind: runtimes.KindOf(job, view.NamespaceID(job.GetNamespace()), ""), RunTime: runTime})
			}
		}
	}
	r.report(berthv1.Alloc_complete, done...)
	return next
}

// runUntil runs until a time, or until nothing runs if it is zero.
func (r *replay) runUntil(end time.Time) {
	for range 100_000 {
		next := r.step()
		if !end.IsZero() && (next.IsZero() || next.After(end)) {
			time.Sleep(time.Until(end))
			return
		}
		if next.IsZero() {
			return
		}
		time.Sleep(time.Until(next))
	}
	r.t.Fatal("the jobs do not finish")
}

// exactnessCases change the cluster and the jobs of TestForecastIsExact. exact is the percentage of
// starts that must be as forecast. One different start moves many later ones. The loop offers freed
// nodes before freed quota, so a later job can take the quota that the first one has waited for.
var exactnessCases = map[string]struct {
	exact   int
	cluster func(*replay)
	job     func(*replay, *berthv1.Job)
}{
	"priorities": {exact: 100, job: func(r *replay, j *berthv1.Job) { j.Priority, j.Preempt = uint32(40+10*r.random.IntN(3)), new(false) }},
	"plain":      {exact: 90},
	"preemption": {exact: 90, job: func(r *replay, j *berthv1.Job) { j.Priority = uint32(40 + 10*r.random.IntN(3)) }},
	"fair share": {
		exact:   90,
		cluster: func(r *replay) { r.fairShare(&berthv1.Namespace{Name: "a", Weight: 2}, &berthv1.Namespace{Name: "b"}) },
		job:     func(r *replay, j *berthv1.Job) { j.Namespace = []string{"a", "b"}[r.random.IntN(2)] },
	},
	"arrays": {exact: 50, job: func(r *replay, j *berthv1.Job) {
		if g := j.Groups[0]; !g.GetGang() && r.random.IntN(4) == 0 {
			g.Count, g.MaxParallel = new(uint32(6)), uint32(2*r.random.IntN(2))
		}
	}},
	"quota": {exact: 50, cluster: func(r *replay) { r.quota("default", &berthv1.Quota{CpuMilli: 40_000}) }},
}

// When all jobs run to their limits and none arrives, they start when the forecast says.
func TestForecastIsExact(t *testing.T) {
	for name, test := range exactnessCases {
		t.Run(name, func(t *testing.T) {
			if test.exact < 100 { // a share needs many runs
				suite.Full(t)
			}
			var exact, all int
			for seed := range uint64(8) {
				withLoop(t, func(c *cluster) {
					r := newReplay(c, seed)
					if test.cluster != nil {
						test.cluster(r)
					}
					for i := range 50 {
						job := r.sized(fmt.Sprint("job-", i))
						if limitedTo(r.between(10*time.Minute, 4*time.Hour))(job); test.job != nil {
							test.job(r, job)
						}
						c.register(job)
						r.runUntil(time.Now().Add(r.between(time.Second, time.Minute)))
					}
					queued, wrong := r.compareStarts()
					if exact, all = exact+queued-len(wrong), all+queued; len(wrong) > 0 {
						t.Logf("seed %d: %d of %d differ, such as %q", seed, len(wrong), queued, wrong[:min(len(wrong), 4)])
					}
				})
			}
			if t.Logf("%d of %d starts are exact", exact, all); all < 200 || 100*exact < test.exact*all {
				t.Errorf("want at least %d %% of at least 200", test.exact)
			}
		})
	}
}

// compareStarts forecasts the queue, runs it, and describes the starts that differ. The tolerance
// of a second covers the time that the log and the agents take.
func (r *replay) compareStarts() (queued int, wrong []string) {
	r.step()
	queue := r.forecastQueue(r.forecaster(&r.finished))
	clear(r.starts)
	r.runUntil(time.Time{})
	for _, j := range queue {
		if len(r.starts[j.GetJob()]) == 0 {
			r.t.Fatalf("%s has not started", j.GetJob())
		}
		start, by := r.starts[j.GetJob()][0], j.GetStartBy().AsTime()
		if start.Sub(by).Abs() > time.Second || !j.GetExpectedStart().AsTime().Equal(by) {
			wrong = append(wrong, fmt.Sprintf("%s: %s, forecast %s", j.GetJob(), start.UTC().Format(time.TimeOnly), by.Format(time.TimeOnly)))
		}
	}
	return len(queue), wrong
}

// overestimates are two ways in which users choose limits. Each returns a function that returns a
// job with its run time and limit.
var overestimates = map[string]func(*replay) func(i int) (job *berthv1.Job, runTime, limit time.Duration){
	// Twelve programs run again and again. Each has one limit, 2 to 10 times its usual run time.
	"recurring": func(r *replay) func(int) (*berthv1.Job, time.Duration, time.Duration) {
		var usual, limits [12]time.Duration
		for i := range usual {
			usual[i] = r.between(10*time.Minute, 4*time.Hour)
			limits[i] = r.between(2*usual[i], 10*usual[i])
		}
		return func(i int) (*berthv1.Job, time.Duration, time.Duration) {
			p := r.random.IntN(len(usual))
			runTime := time.Duration(float64(usual[p]) * math.Exp(0.3*r.random.NormFloat64()))
			return r.sized(fmt.Sprintf("%c-%d", 'a'+p, i)), min(runTime, limits[p]-time.Minute), limits[p]
		}
	},
	// Nothing recurs. Each job has its own limit, 1.2 to 10 times its run time.
	"unrelated": func(r *replay) func(int) (*berthv1.Job, time.Duration, time.Duration) {
		return func(i int) (*berthv1.Job, time.Duration, time.Duration) {
			runTime := r.between(10*time.Minute, 4*time.Hour)
			return r.sized(fmt.Sprint("job-", i)), runTime, r.between(runTime*12/10, 10*runTime)
		}
	},
}

// On a stream of jobs whose limits overestimate their run times, the median error of the forecast at
// submission is at most half that of the limits alone. docs/understand/performance.md has the results.
func TestForecastHalvesTheErrorOfTheLimits(t *testing.T) {
	suite.Full(t)
	for name, workload := range overestimates {
		for seed := range uint64(3) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				withLoop(t, func(c *cluster) {
					r := newReplay(c, seed)
					forecasts := r.stream(workload(r), 300, 0.9)
					var waits, expected, limits []time.Duration
					for _, j := range forecasts {
						start := r.starts[j.GetJob()][0]
						waits = append(waits, start.Sub(j.GetQueueTime().AsTime()))
						expected, limits = append(expected, start.Sub(j.GetExpectedStart().AsTime()).Abs()), append(limits, start.Sub(j.GetStartBy().AsTime()).Abs())
					}
					median := func(all []time.Duration) float64 { return slices.Sorted(slices.Values(all))[len(all)/2].Minutes() }
					t.Logf("%d jobs waited, median %.0f min; median error %.0f min, and %.0f min with the limits alone: %.2fx",
						len(waits), median(waits), median(expected), median(limits), median(expected)/median(limits))
					if len(waits) < 50 || median(expected) > median(limits)/2 {
						t.Error("want at least 50 jobs that waited, and at most 0.5x")
					}
				})
			})
		}
	}
}

// stream submits n jobs at random times, which ask for a fraction of the cluster's CPU time. It
// returns the forecast at submission of each job that had to wait.
func (r *replay) stream(next func(int) (*berthv1.Job, time.Duration, time.Duration), n int, load float64) (forecasts []*berthv1.QueuedJob) {
	var jobs []*berthv1.Job
	work := 0.0
	for i := range n {
		job, runTime, limit := next(i)
		limitedTo(limit)(job)
		jobs, r.runTimes[job.GetName()] = append(jobs, job), runTime
		g := job.GetGroups()[0]
		work += float64(runTime) * float64(g.GetCount()*g.GetTasks()[0].GetResources().GetCpuMilli())
	}
	gap, f := work/(load*replayNodes*8000*float64(n)), r.forecaster(&r.finished)
	for _, job := range jobs {
		r.runUntil(time.Now().Add(time.Duration(gap * r.random.ExpFloat64())))
		r.register(job)
		if r.step(); len(r.starts[job.GetName()]) > 0 {
			continue
		}
		for _, j := range r.forecastQueue(f) {
			if j.GetJob() == job.GetName() {
				forecasts = append(forecasts, j)
			}
		}
	}
	r.runUntil(time.Time{})
	return forecasts
}
