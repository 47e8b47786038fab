package virtual

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// busyPeriod is the length of the workload of busyLab.
const busyPeriod = 12 * time.Minute

// busyLab runs a seeded workload of three projects on nodes with 8 GPUs each.
type busyLab struct {
	*historyLab
	since time.Time
}

type busyStep struct {
	at time.Duration
	do func()
}

func (l *busyLab) join(name, profile string) *agentHost {
	a := &agentHost{c: l.cluster, name: name, dir: l.t.TempDir(), host: mock.NewHost()}
	a.configure = func(cfg *agent.Config) { cfg.Devices = &agent.Devices{FakeProfile: profile} }
	writeSysfs(l.t, a.root(), 4, 8192)
	l.agents = append(l.agents, a)
	a.start()
	return a
}

func (l *busyLab) setProject(ns *berthv1.Namespace) {
	set := func(ctx context.Context, conn grpc.ClientConnInterface, req *berthv1.SetNamespaceRequest) (*berthv1.Namespace, error) {
		return berthv1.NewNamespaceServiceClient(conn).SetNamespace(ctx, req)
	}
	if _, err := call(l.cluster, set, &berthv1.SetNamespaceRequest{Namespace: ns}); err != nil {
		l.t.Fatal(err)
	}
}

func gpuQuota(n uint64) *berthv1.Quota {
	return &berthv1.Quota{DevicesMilli: map[string]uint64{"gpu": 1000 * n}}
}

func withGPUs(j *berthv1.Job, n int, model string) *berthv1.Job {
	j.Groups[0].Tasks[0].Resources.Devices = []*berthv1.DeviceAsk{{Kind: "gpu", Count: uint32(n), Model: model}}
	return j
}

// runBusy runs the workload. The cluster has extra more nodes like h1. One node joins late, and one is down for a while.
func runBusy(t *testing.T, seed uint64, extra int) *busyLab {
	l := &busyLab{historyLab: newHistoryLab(t, 1, 0)}
	for i := range 2 + extra {
		l.join(fmt.Sprint("h", i+1), "h100")
	}
	flaky := l.join("a1", "a100-pcie")
	l.setProject(&berthv1.Namespace{Name: "vision", Weight: 2})
	l.setProject(&berthv1.Namespace{Name: "speech"})
	l.setProject(&berthv1.Namespace{Name: "students", Quota: gpuQuota(8)})
	time.Sleep(15 * time.Second)
	chat := withGPUs(service("chat", 2), 1, "")
	chat.Namespace = "speech"
	l.register(chat)
	time.Sleep(5 * time.Second)

	steps := append(l.arrivals(rand.New(rand.NewPCG(seed, 1))),
		busyStep{3 * time.Minute, func() { l.join("a2", "a100-pcie") }},
		busyStep{4 * time.Minute, func() { chat.Groups[0].Count = new(uint32(4)); l.register(chat) }},
		busyStep{5 * time.Minute, flaky.crash},
		busyStep{7 * time.Minute, flaky.start},
		busyStep{8 * time.Minute, func() { l.setProject(&berthv1.Namespace{Name: "students", Quota: gpuQuota(12)}) }},
		busyStep{busyPeriod, func() {}})
	slices.SortStableFunc(steps, func(a, b busyStep) int { return int(a.at - b.at) })
	l.since = time.Now()
	for _, s := range steps {
		time.Sleep(time.Until(l.since.Add(s.at)))
		s.do()
	}
	return l
}

// arrivals returns the submissions and cancellations of batch jobs, which ask for more than the cluster has.
func (l *busyLab) arrivals(rng *rand.Rand) (steps []busyStep) {
	seconds := func(low, high int) time.Duration {
		return time.Duration(1000*low+rng.IntN(1000*(high-low))) * time.Millisecond
	}
	previous := map[string]string{}
	for at, n := time.Duration(0), 0; at < busyPeriod-time.Minute; at, n = at+seconds(1, 6), n+1 {
		runTime := seconds(15, 75)
		j := withGPUs(batchJob(fmt.Sprint("job-", n), 1, map[string]any{"run_for": runTime.String()}), 1<<rng.IntN(3), "")
		j.Namespace = []string{"vision", "speech", "students"}[rng.IntN(3)]
		if rng.IntN(2) == 0 {
			j.MaxRunTime = durationpb.New(runTime + seconds(5, 60))
		}
		switch g := j.Groups[0]; rng.IntN(14) {
		case 0:
			withGPUs(j, 4, "")
			g.Count, g.Gang = new(uint32(2)), true
		case 1:
			withGPUs(j, 1, "")
			g.Count, g.MaxParallel = new(uint32(6)), 3
		case 2:
			withGPUs(j, 2, "H100")
		case 3:
			j.Priority = 80
		case 4:
			if other := previous[j.GetNamespace()]; other != "" {
				j.DependsOn = []*berthv1.Dependency{{Job: other, Condition: "completion"}}
			}
		case 5:
			steps = append(steps, busyStep{at + seconds(5, 40), func() {
				if _, err := call(l.cluster, stopJob, &berthv1.StopJobRequest{Namespace: j.GetNamespace(), Job: j.GetName()}); err != nil {
					l.t.Fatal(err)
				}
			}})
		}
		previous[j.GetNamespace()] = j.GetName()
		steps = append(steps, busyStep{at, func() { l.register(j) }})
	}
	return steps
}

// replay replays the workload from a time in it.
func (l *busyLab) replay(from time.Duration, add uint32) *berthv1.HistoryReplay {
	l.t.Helper()
	q := &berthv1.ReplayHistoryRequest{Since: timestamppb.New(l.since.Add(from)), Until: timestamppb.New(l.since.Add(busyPeriod))}
	if add > 0 {
		q.AddNodes = []*berthv1.ReplayHistoryRequest_AddedNodes{{Count: add, Like: "h1"}}
	}
	r, err := l.client(l.leader()).ReplayHistory(l.t.Context(), q)
	if err != nil {
		l.t.Fatal(err)
	}
	return r
}

// deleteTrace leaves the server with the streams that df3de830 wrote.
func (l *busyLab) deleteTrace() {
	s := l.servers[0]
	s.crash()
	db, err := bolt.Open(l.files[s], 0o600, nil)
	if err != nil {
		l.t.Fatal(err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		if err := tx.DeleteBucket([]byte("trace")); err != nil {
			return err
		}
		return tx.DeleteBucket([]byte("trace-baselines"))
	})
	if db.Close(); err != nil {
		l.t.Fatal(err)
	}
	s.start()
	l.leader()
	time.Sleep(10 * time.Second)
	l.setProject(&berthv1.Namespace{Name: "later"})
}

func meanWait(o *berthv1.ReplayOutcome) float64 {
	return o.GetTotal().GetMeanWait().AsDuration().Seconds()
}

// comparison collects the results of replays and of what they should reproduce. Agents' reports of the same instant reach
// the scheduler in a random order, and an overloaded queue amplifies each difference. A single run is thus a noisy
// sample, and limit applies to all runs together.
type comparison struct {
	name  string
	limit float64
	// got and actual sum up the mean waits, and gpus the errors of the GPUs' use.
	got, actual, gpus float64
	errors            []float64
}

func (c *comparison) add(got, actual *berthv1.ReplayOutcome) {
	c.got, c.actual, c.errors = c.got+meanWait(got), c.actual+meanWait(actual), append(c.errors, math.Abs(meanWait(got)/meanWait(actual)-1))
	c.gpus += got.GetTotal().GetGpuUtilization() - actual.GetTotal().GetGpuUtilization()
}

func (c *comparison) check(t *testing.T) {
	t.Helper()
	const maxRunError, maxGPUError = 0.3, 0.03
	slices.Sort(c.errors)
	n, off := len(c.errors), c.got/c.actual-1
	gpus := c.gpus / float64(n)
	t.Logf("%s, %d runs: mean wait %+.1f%%, use of GPUs %+.1f points; single runs: median %.1f%%, largest %.1f%%", c.name, n, 100*off, 100*gpus, 100*c.errors[n/2], 100*c.errors[n-1])
	if c.errors[n-1] > maxRunError || !suite.Quick() && (math.Abs(off) > c.limit || math.Abs(gpus) > maxGPUError) {
		t.Errorf("%s: the error is too large; the limit for the mean wait is %.0f%%", c.name, 100*c.limit)
	}
}

func TestReplayMatchesTheCluster(t *testing.T) {
	suite.Full(t)
	var (
		unchanged     = &comparison{name: "unchanged", limit: 0.05}
		secondHalf    = &comparison{name: "from the middle", limit: 0.05}
		olderRecorded = &comparison{name: "as it was, from older records", limit: 0.03}
		older         = &comparison{name: "unchanged, from older records", limit: 0.10}
		larger        = &comparison{name: "with another node", limit: 0.10}
		// repeated shows the noise of the cluster itself.
		repeated = &comparison{name: "a second real run", limit: 0.15}
	)
	for seed := range suite.Size[uint64](1, 18) {
		var predicted *berthv1.HistoryReplay
		synctest.Test(t, func(t *testing.T) {
			l := runBusy(t, seed, 0)
			defer l.close()
			predicted = l.replay(0, 1)
			actual := predicted.GetRecorded()
			if total := actual.GetTotal(); meanWait(actual) < 20 || total.GetWaiting() == 0 || total.GetInterruptions() == 0 || len(actual.GetProjects()) != 3 {
				t.Errorf("the workload of seed %d is not busy: %v", seed, total)
			}
			unchanged.add(predicted.GetUnchanged(), actual)
			half := l.replay(busyPeriod/2, 0)
			secondHalf.add(half.GetUnchanged(), half.GetRecorded())
			l.deleteTrace()
			derived := l.replay(0, 0)
			olderRecorded.add(derived.GetRecorded(), actual)
			older.add(derived.GetUnchanged(), actual)
		})
		again := func(extra int) (o *berthv1.ReplayOutcome) {
			synctest.Test(t, func(t *testing.T) {
				l := runBusy(t, seed, extra)
				defer l.close()
				o = l.replay(0, 0).GetRecorded()
			})
			return o
		}
		if seed < 8 {
			larger.add(predicted.GetChanged(), again(1))
		}
		if seed < 5 {
			repeated.add(again(0), predicted.GetRecorded())
		}
	}
	for _, c := range []*comparison{unchanged, secondHalf, olderRecorded, older, larger, repeated} {
		c.check(t)
	}
}
