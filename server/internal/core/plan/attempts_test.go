package plan

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// withNodes runs test on a cluster of the current feature level, whose nodes n0, n1, ... each fit
// one instance of 1000 millicores.
func withNodes(t *testing.T, nodes int, test func(c *cluster)) {
	withLoop(t, func(c *cluster) {
		c.addLevelAndNodes(nodes)
		test(c)
	})
}

func (c *cluster) addLevelAndNodes(nodes int) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
	for i := range nodes {
		c.node(fmt.Sprint("n", i), 1000, 1024)
	}
}

// trainingJob returns a batch gang that is retried after 1 s, and loses members as soon as their
// node is down. Exit code 2 is fatal, and 75 is retryable.
func trainingJob(count, attempts uint32, modify ...func(*berthv1.Job)) *berthv1.Job {
	return newJob("train", count, 1000, append([]func(*berthv1.Job){func(j *berthv1.Job) {
		j.Type, j.Groups[0].Gang = berthv1.Job_batch, true
		j.Groups[0].OnDisconnect = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(0)}
		j.Groups[0].Reschedule = &berthv1.ReschedulePolicy{Attempts: &attempts, Delay: durationpb.New(time.Second), Backoff: "constant",
			FatalExitCodes: []uint32{2}, RetryableExitCodes: []uint32{75}}
	}}, modify...)...)
}

// withLauncher makes the job one gang, and adds a result group of one instance.
func withLauncher(j *berthv1.Job) {
	launcher := proto.CloneOf(j.Groups[0])
	launcher.Name, launcher.Count = "launcher", proto.Uint32(1)
	j.Groups = append(j.Groups, launcher)
	j.Gang, j.ResultGroup, j.Groups[0].Gang, launcher.Gang = true, "launcher", false, false
}

// members returns a job's allocations that should be running, by group and index.
func (c *cluster) members(name string) []*berthv1.Alloc {
	members := slices.DeleteFunc(c.allocs(name), func(a *berthv1.Alloc) bool { return !a.Wanted() || a.Terminal() })
	slices.SortStableFunc(members, func(a, b *berthv1.Alloc) int { return strings.Compare(a.GetGroup(), b.GetGroup()) })
	return members
}

func (c *cluster) reportExit(a *berthv1.Alloc, event string, code int32) {
	task := &berthv1.TaskState{Task: "main", Phase: berthv1.TaskState_dead, Failed: true,
		Events: []*berthv1.TaskEvent{{Type: event, ExitCode: code, Time: timestamppb.Now()}}}
	c.reportFailure(a, task)
}

func (c *cluster) reportFailure(a *berthv1.Alloc, task *berthv1.TaskState) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{
		Updates: []*berthv1.AllocStatusUpdate{{AllocId: a.GetId(), Status: berthv1.Alloc_failed, Tasks: []*berthv1.TaskState{task}}}}}})
}

func (c *cluster) exitWith(a *berthv1.Alloc, code int32) { c.reportExit(a, berthv1.EventExited, code) }

func (c *cluster) stopByUser(a *berthv1.Alloc) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{
		Changes: []*berthv1.AllocChange{{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum()}}}}})
}

func (c *cluster) drainBy(node string, deadline time.Time) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
		NodeIds: []string{nodeID(node)}, Drain: &berthv1.Drain{Deadline: timestamppb.New(deadline)}}}})
}

func (c *cluster) collectNow() {
	if _, err := CollectGarbageNow(context.Background(), c.store, c); err != nil {
		c.t.Fatal(err)
	}
}

// wantAttempt checks that exactly one whole attempt runs, and how many retries the gang has used.
func (c *cluster) wantAttempt(size int, attempt uint32, retries int) []*berthv1.Alloc {
	c.t.Helper()
	c.settle(3 * time.Second)
	members := c.members("train")
	if len(members) != size {
		c.t.Fatalf("%d members run, want %d:\n%s", len(members), size, c.describe("train"))
	}
	for _, a := range members {
		if a.GetAttempt() != attempt || len(a.GetReschedules()) != retries || a.GetCreateRevision() != members[0].GetCreateRevision() {
			c.t.Fatalf("%s is in attempt %d after %d retries, want %d after %d:\n%s", a.Name(), a.GetAttempt(), len(a.GetReschedules()), attempt, retries, c.describe("train"))
		}
	}
	return members
}

// wantDead checks a job's final reason, and that it holds nothing.
func (c *cluster) wantDead(name, reason string) {
	c.t.Helper()
	c.settle(3 * time.Second)
	if j := c.job(name); j.GetStatus() != berthv1.Job_dead || j.GetStatusReason() != reason || slices.ContainsFunc(c.allocs(name), (*berthv1.Alloc).HoldsGrant) {
		c.t.Fatalf("%s is %s (%s), want dead (%s):\n%s", name, j.GetStatus(), j.GetStatusReason(), reason, c.describe(name))
	}
}

func TestGangHasOneRetryCount(t *testing.T) {
	withNodes(t, 3, func(c *cluster) {
		c.register(trainingJob(3, 1))
		m := c.wantAttempt(3, 1, 0)
		c.report(berthv1.Alloc_complete, m[0].GetId()) // runs again with the others
		c.exitWith(m[1], 1)
		c.exitWith(m[2], 1)
		m = c.wantAttempt(3, 2, 1)
		c.exitWith(m[0], 3)
		c.wantDead("train", "the gang failed in attempt 2: g[0] failed with exit code 3")
		c.register(trainingJob(3, 1))
		c.wantAttempt(3, 1, 0)
	})
}

func TestGangWaitsForAllMembersToExit(t *testing.T) {
	withNodes(t, 6, func(c *cluster) {
		c.register(trainingJob(3, 1))
		c.exitWith(c.wantAttempt(3, 1, 0)[0], 1)
		time.Sleep(time.Minute) // no agent reports an exit
		if n := len(c.allocs("train")); n != 3 || len(c.members("train")) > 0 {
			t.Fatalf("want 3 allocations, none of them wanted:\n%s", c.describe("train"))
		}
		c.wantAttempt(3, 2, 1)
	})
}

func TestGangInterruptionsUseNoRetry(t *testing.T) {
	for name, interrupt := range map[string]func(*cluster, []*berthv1.Alloc){
		"node lost":      func(c *cluster, m []*berthv1.Alloc) { c.setNode(m[1].GetNodeName(), berthv1.Node_down) },
		"host rebooted":  func(c *cluster, m []*berthv1.Alloc) { c.exitWith(m[0], 1); c.reportExit(m[1], berthv1.EventLost, 0) },
		"stopped":        func(c *cluster, m []*berthv1.Alloc) { c.stopByUser(m[1]); c.exitWith(m[0], 1) },
		"drain deadline": func(c *cluster, m []*berthv1.Alloc) { c.drainBy(m[1].GetNodeName(), time.Now().Add(time.Second)) },
		"retryable code": func(c *cluster, m []*berthv1.Alloc) { c.exitWith(m[0], 1); c.exitWith(m[1], 75) },
		"killed by its agent": func(c *cluster, m []*berthv1.Alloc) {
			c.reportFailure(m[1], &berthv1.TaskState{Task: "main", Phase: berthv1.TaskState_dead, Failed: true,
				Events: []*berthv1.TaskEvent{{Type: berthv1.EventLost}, {Type: berthv1.EventExited, Signal: 15}}})
		},
		"stopped after the snapshot that was restored": func(c *cluster, m []*berthv1.Alloc) {
			c.reportFailure(m[1], &berthv1.TaskState{Task: "main", Phase: berthv1.TaskState_dead})
		},
		"peers crash before the node is down": func(c *cluster, m []*berthv1.Alloc) {
			c.exitWith(m[0], 2)
			time.Sleep(5 * time.Second)
			c.setNode(m[1].GetNodeName(), berthv1.Node_down)
			time.Sleep(time.Second)
			c.exitWith(m[1], 1) // a late report changes nothing
		},
		"preempted": func(c *cluster, _ []*berthv1.Alloc) {
			c.register(newJob("urgent", 2, 1000, func(j *berthv1.Job) { j.Priority = 90 }))
			c.settle(3 * time.Second)
			if len(c.members("train")) > 0 {
				c.t.Fatalf("the gang was not preempted:\n%s", c.describe("train"))
			}
			c.collectNow()
			c.stop("urgent", false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, 4, func(c *cluster) {
				c.register(trainingJob(3, 0))
				interrupt(c, c.wantAttempt(3, 1, 0))
				c.wantAttempt(3, 2, 0)
			})
		})
	}
}

func TestGangMemberCrashesOnFaultyDevice(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		addNode := func(name string, healthy bool) {
			c.node(name, 1000, 1024, func(n *berthv1.Node) {
				n.Hardware.Devices = []*berthv1.Device{{Id: "gpu0", Kind: "gpu", Healthy: healthy}}
			})
		}
		for i := range 3 {
			addNode(fmt.Sprint("n", i), true)
		}
		c.register(trainingJob(2, 1, func(j *berthv1.Job) {
			j.Groups[0].Tasks[0].Resources.Devices = []*berthv1.DeviceAsk{{Kind: "gpu", Count: 1}}
		}))
		victim := c.wantAttempt(2, 1, 0)[1]
		c.exitWith(victim, 1)
		c.settle(500 * time.Millisecond) // the agent notices the fault during the delay
		addNode(victim.GetNodeName(), false)
		c.exitWith(c.wantAttempt(2, 2, 0)[0], 1)
		last := c.wantAttempt(2, 3, 1)[0]
		c.exitWith(last, 1)
		const failed = "the gang failed in attempt 3: g[0] failed with exit code 1"
		c.wantDead("train", failed)
		addNode(victim.GetNodeName(), true)
		addNode(last.GetNodeName(), false)
		c.wantDead("train", failed)
	})
}

func TestGangWaitsOutShortOutage(t *testing.T) {
	withNodes(t, 4, func(c *cluster) {
		c.register(trainingJob(3, 0, func(j *berthv1.Job) { j.Groups[0].OnDisconnect = nil }))
		node := c.wantAttempt(3, 1, 0)[0].GetNodeName()
		c.setNode(node, berthv1.Node_down)
		time.Sleep(time.Minute)
		c.setNode(node, berthv1.Node_ready)
		c.wantAttempt(3, 1, 0)
		c.setNode(node, berthv1.Node_down)
		time.Sleep(2 * time.Minute)
		c.wantAttempt(3, 2, 0)
	})
}

func TestGangFailsWithoutRetry(t *testing.T) {
	withNodes(t, 2, func(c *cluster) {
		c.register(trainingJob(2, 5, func(j *berthv1.Job) { j.MaxRunTime = durationpb.New(time.Minute) }))
		m := c.wantAttempt(2, 1, 0)
		c.exitWith(m[0], 75)
		c.exitWith(m[1], 2)
		c.wantDead("train", "the gang failed in attempt 1: g[1] failed with exit code 2")
		c.register(c.job("train"))
		c.wantAttempt(2, 1, 0)
		time.Sleep(time.Minute)
		c.wantDead("train", "the gang failed in attempt 1: g[0] exceeded max_run_time")
	})
}

func TestGangIsReplacedWhole(t *testing.T) {
	withNodes(t, 4, func(c *cluster) {
		c.register(trainingJob(2, 0, withLauncher))
		c.wantAttempt(3, 1, 0)
		c.register(trainingJob(2, 3, withLauncher)) // in place
		c.wantAttempt(3, 1, 0)
		newEnv := func(j *berthv1.Job) { j.Groups[1].Tasks[0].Env = map[string]string{"A": "b"} }
		c.register(trainingJob(2, 3, withLauncher, newEnv))
		c.wantAttempt(3, 2, 0)
		c.register(trainingJob(4, 3, withLauncher, newEnv)) // does not fit, so the gang keeps running
		c.wantAttempt(3, 2, 0)
		c.register(trainingJob(3, 3, withLauncher, newEnv))
		c.wantAttempt(4, 3, 0)
		c.register(trainingJob(1, 3, withLauncher, newEnv))
		c.wantAttempt(2, 4, 0)
	})
}

func TestServiceGangOptsIn(t *testing.T) {
	for _, together := range []bool{false, true} {
		withNodes(t, 3, func(c *cluster) {
			c.register(trainingJob(2, 5, func(j *berthv1.Job) { j.Type, j.Groups[0].GangRestart = berthv1.Job_service, together }))
			m := c.wantAttempt(2, 1, 0)
			c.report(berthv1.Alloc_complete, m[1].GetId())
			if together {
				c.drainBy(c.wantAttempt(2, 2, 1)[0].GetNodeName(), time.Now().Add(time.Hour))
				c.wantAttempt(2, 3, 1)
				return
			}
			c.settle(3 * time.Second)
			if now := c.members("train"); len(now) != 2 || now[0].GetId() != m[0].GetId() {
				t.Fatalf("want only g[1] replaced:\n%s", c.describe("train"))
			}
		})
	}
}

func TestGangFromBeforeUpgradeRestartsWhole(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("old", 2000, 1024)
		c.register(trainingJob(2, 1))
		members := c.wantAttempt(2, 1, 0)
		c.mu.Lock()
		c.index++
		c.store.Update(c.index, time.Now(), func(tx *state.Tx) {
			for _, a := range members { // releases before feature level 3 stored no attempts
				a = proto.CloneOf(a)
				a.Attempt = 0
				tx.PutAlloc(a)
			}
		})
		c.mu.Unlock()
		c.addLevelAndNodes(0)
		c.register(trainingJob(2, 2))
		c.exitWith(c.wantAttempt(2, 0, 0)[0], 1)
		c.wantAttempt(2, 2, 1)
	})
}

func TestResultGroup(t *testing.T) {
	separate := func(j *berthv1.Job) { j.Gang = false }
	for _, tc := range []struct {
		name   string
		modify func(*berthv1.Job)
		code   int32
		want   string
	}{
		{"gang succeeds", func(*berthv1.Job) {}, 0, berthv1.JobStatusComplete},
		{"gang fails", func(*berthv1.Job) {}, 2, "the gang failed in attempt 1: launcher[0] failed with exit code 2"},
		{"groups succeed", separate, 0, berthv1.JobStatusComplete},
		{"groups fail", separate, 2, "1 instance failed permanently"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withNodes(t, 3, func(c *cluster) {
				c.register(trainingJob(2, 1, withLauncher, tc.modify))
				c.settle(time.Second)
				m := c.members("train")
				if tc.code == 0 {
					c.report(berthv1.Alloc_complete, m[2].GetId())
				} else {
					c.exitWith(m[2], tc.code)
				}
				c.exitWith(m[0], 1) // workers often crash when their launcher is gone
				c.wantDead("train", tc.want)
			})
		})
	}
}

func TestRanksFollowRacks(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		for i := range 9 {
			c.node(fmt.Sprint("n", i), 1000, 1024, func(n *berthv1.Node) { n.Meta = map[string]string{"rack": fmt.Sprint("r", i%3)} })
		}
		c.register(trainingJob(9, 0))
		var nodes []string
		for _, a := range c.wantAttempt(9, 1, 0) {
			if ports := a.GetAssignment().GetPorts(); len(ports) != 1 || ports[0].GetName() != berthv1.RendezvousPort {
				t.Errorf("%s has the ports %v", a.Name(), ports)
			}
			nodes = append(nodes, a.GetNodeName())
		}
		if got, want := strings.Join(nodes, " "), "n0 n3 n6 n1 n4 n7 n2 n5 n8"; got != want {
			t.Errorf("the ranks are on %s, want %s", got, want)
		}
	})
}

// Elections and garbage collections at any point change neither the attempt nor the retry count.
func TestGangStateSurvivesElectionsAndCollection(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			random, c := rand.New(rand.NewPCG(seed, 0)), newCluster(t)
			stop := c.lead()
			defer func() { stop() }()
			c.addLevelAndNodes(5)
			c.register(trainingJob(3, 100, withLauncher))
			retries := 0
			for attempt := uint32(1); attempt < 7; attempt++ {
				victim := c.wantAttempt(4, attempt, retries)[random.IntN(4)]
				switch random.IntN(4) {
				case 0:
					c.exitWith(victim, 1)
					retries++
				case 1:
					c.exitWith(victim, 75)
				case 2:
					c.stopByUser(victim)
				case 3:
					c.setNode(victim.GetNodeName(), berthv1.Node_down)
					time.Sleep(100 * time.Millisecond)
					c.setNode(victim.GetNodeName(), berthv1.Node_ready)
				}
				for range 4 {
					time.Sleep(time.Duration(random.IntN(5)) * time.Millisecond)
					c.collectNow()
					stop()
					stop = c.lead()
					c.agents()
				}
			}
		})
	}
}
