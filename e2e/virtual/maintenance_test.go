package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maintained is a cluster whose agents have racks and a reboot command, with the maintenance "m".
type maintained struct {
	*cluster
	spec    *berthv1.Maintenance
	reboots map[string]int
}

func newMaintained(t *testing.T, servers int, racks ...string) *maintained {
	m := &maintained{cluster: newCluster(t, servers, len(racks)), reboots: map[string]int{}}
	for i, a := range m.agents {
		a.crash()
		a.configure = func(cfg *agent.Config) {
			cfg.Meta = map[string]string{"rack": racks[i]}
			cfg.Repair.RebootCommand = []string{"/bin/sh", "-c", `echo >> "$0"`, filepath.Join(a.dir, "reboots")}
		}
		a.start()
	}
	m.until("the nodes are ready", func() bool {
		return !slices.ContainsFunc(m.agents, func(a *agentHost) bool { return !m.node(a.name).CanReboot() })
	})
	return m
}

// hostJob returns a job for maintenances that runs for 20 s.
func hostJob(name string, exitCode int) *berthv1.Job {
	job, none := service(name, 1), uint32(0)
	job.Type, job.Parameters = berthv1.Job_batch, &berthv1.Parameters{}
	g := job.Groups[0]
	g.Restart, g.Reschedule = &berthv1.RestartPolicy{Attempts: &none}, &berthv1.ReschedulePolicy{Attempts: &none}
	g.Tasks[0].Config, _ = structpb.NewStruct(map[string]any{"run_for": "20s", "exit_code": exitCode})
	return job
}

func setResource(ctx context.Context, conn grpc.ClientConnInterface, q *berthv1.SetResourceRequest) (*berthv1.SetResourceResponse, error) {
	return berthv1.NewResourceServiceClient(conn).SetResource(ctx, q)
}

func (m *maintained) trySet() error {
	_, err := call(m.cluster, setResource, &berthv1.SetResourceRequest{Kind: "maintenance", Name: "m", Spec: resource.Encode(m.spec)})
	return err
}

func (m *maintained) set() {
	m.t.Helper()
	if err := m.trySet(); err != nil {
		m.t.Fatal(err)
	}
}

func (m *maintained) delete() {
	m.t.Helper()
	if _, err := berthv1.NewResourceServiceClient(m.user[m.leader().name]).DeleteResource(m.t.Context(), &berthv1.DeleteResourceRequest{Kind: "maintenance", Name: "m"}); err != nil {
		m.t.Fatal(err)
	}
	m.until("the maintenance is gone", func() bool { return m.status().GetState() == "" && m.stored() == nil })
}

func (m *maintained) stored() *berthv1.Resource {
	return m.leader().proc.Store().View().Resource(fleetkind.Maintenance.Ref("", "m"))
}

func (m *maintained) status() *berthv1.MaintenanceStatus {
	return fleetkind.MaintenanceStatus(m.stored())
}

// until reboots the hosts that ask for it until a condition holds.
func (m *maintained) until(what string, done func() bool) {
	m.t.Helper()
	for range 4000 {
		if done() {
			return
		}
		time.Sleep(500 * time.Millisecond)
		for _, a := range m.agents {
			if asked, _ := os.ReadFile(filepath.Join(a.dir, "reboots")); len(asked) > m.reboots[a.name] {
				if a.host.Running() > 0 {
					m.t.Fatalf("%s reboots while it runs tasks:\n%s", a.name, m.describe())
				}
				m.reboots[a.name] = len(asked)
				a.crash()
				a.host.Reboot()
				os.WriteFile(filepath.Join(a.root(), "proc/sys/kernel/random/boot_id"), fmt.Appendf(nil, "boot-%d", len(asked)), 0o644)
				a.start()
			}
		}
	}
	m.t.Fatalf("timed out until %s: %v\n%s", what, m.status(), m.describe())
}

// untilStep waits until the first active node is in a step, such as "a1 job" or "a1 job failed".
func (m *maintained) untilStep(want string) {
	m.t.Helper()
	m.until(want, func() bool {
		active := m.status().GetActive()
		return len(active) > 0 && want == active[0].GetName()+" "+active[0].GetStep()+map[bool]string{true: " failed"}[active[0].GetFailed()]
	})
}

func (m *maintained) untilState(want string) {
	m.t.Helper()
	m.until("the maintenance is "+want, func() bool { return m.status().GetState() == want })
}

// runs returns the node of each allocation of a job's children, oldest first.
func (m *maintained) runs(parent string) (nodes []string) {
	all := slices.SortedFunc(m.leader().proc.Store().View().Allocs(""), func(a, b *berthv1.Alloc) int { return int(a.GetCreateRevision()) - int(b.GetCreateRevision()) })
	for _, a := range all {
		if strings.HasPrefix(a.GetJob(), parent+".") {
			nodes = append(nodes, a.GetNodeName())
		}
	}
	return nodes
}

// expect compares the nodes that are out of service, or the runs of the job "patch".
func (m *maintained) expect(ineligible, runs string) {
	m.t.Helper()
	var names []string
	for _, a := range m.agents {
		if n := m.node(a.name); n.GetEligibility() != berthv1.Node_eligible {
			names = append(names, a.name)
		}
	}
	if got := strings.Join(names, " "); got != ineligible {
		m.t.Fatalf("ineligible nodes: %q, want %q: %v", got, ineligible, m.status())
	}
	if got := strings.Join(m.runs("patch"), " "); got != runs {
		m.t.Fatalf("the job ran on %q, want %q: %v", got, runs, m.status())
	}
}

// TestMaintenanceSurvivesLeaderChanges replaces the leader around the changes of step. Every host must
// run each job and reboot exactly once, rack by rack, within all budgets.
func TestMaintenanceSurvivesLeaderChanges(t *testing.T) {
	for seed := range seeds(1) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { maintainUnderFaults(t, rand.New(rand.NewPCG(uint64(seed), 7))) })
		})
	}
}

func maintainUnderFaults(t *testing.T, rng *rand.Rand) {
	m := newMaintained(t, 3, "r2", "r1", "r2", "r1", "r1")
	defer m.close()
	k := newChecker(m.cluster)
	web := service("web", 6)
	web.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "1"}
	m.register(web)
	m.waitConverged(map[string]int{"web": 6}, 2*time.Minute)
	m.register(hostJob("patch", 0))
	m.register(hostJob("smoke", 0))
	m.spec = &berthv1.Maintenance{Job: "default/patch", Reboot: true, VerifyJob: "default/smoke", MaxNodes: 2, StableFor: durationpb.New(5 * time.Second)}
	m.set()
	var racks []string
	var seen string
	changes, mostHeld := 0, 0
	m.until("the maintenance ends", func() bool {
		k.check()
		m.checkBudget("web", 5)
		held := 0
		for n := range m.leader().proc.Store().View().Nodes("") {
			if n.GetHold() != nil {
				held, racks = held+1, slices.Compact(append(racks, n.Rack()))
			}
		}
		mostHeld = max(mostHeld, held)
		s, steps := m.status(), ""
		for _, n := range s.GetActive() {
			steps += n.GetName() + n.GetStep()
		}
		if steps != seen && rng.IntN(4) > 0 {
			time.Sleep(time.Duration(rng.IntN(1200)) * time.Millisecond)
			old := m.leader()
			old.crash()
			m.leader()
			old.start()
			changes++
		}
		seen = steps
		return s.GetEndTime() != nil || s.GetState() == "failed"
	})
	t.Logf("%d leader changes", changes)
	if s := m.status(); s.GetState() != "complete" || s.GetDone() != 5 || changes < 5 {
		t.Fatalf("after %d leader changes: %v", changes, s)
	}
	if mostHeld != 2 || !slices.Equal(racks, []string{"r1", "r2"}) {
		t.Errorf("up to %d nodes were held, in the racks %v", mostHeld, racks)
	}
	for _, job := range []string{"patch", "smoke"} {
		if got := slices.Sorted(slices.Values(m.runs(job))); !slices.Equal(got, []string{"a1", "a2", "a3", "a4", "a5"}) {
			t.Errorf("%s ran on %v", job, got)
		}
	}
	for _, a := range m.agents {
		if n := m.node(a.name); m.reboots[a.name] != 1 || n.GetHold() != nil || n.GetDrain() != nil || n.GetEligibility() != berthv1.Node_eligible {
			t.Errorf("%s rebooted %d times; hold %v, drain %v, %s", a.name, m.reboots[a.name], n.GetHold(), n.GetDrain(), n.GetEligibility())
		}
	}
}

func TestMaintenanceStopsAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "r", "r", "r", "r", "r")
		defer m.close()
		m.register(hostJob("patch", 1))
		m.drain(&berthv1.DrainNodeRequest{NodeId: "a3", Deadline: durationpb.New(time.Second)})
		m.spec = &berthv1.Maintenance{Job: "default/patch", StableFor: durationpb.New(time.Second)}
		m.set()

		// A failure stops the run, and the failed node takes no other work.
		m.untilStep("a1 job failed")
		m.register(service("web", 8))
		time.Sleep(time.Minute)
		m.expect("a1 a3", "a1")
		if !m.node("a1").GetHold().GetParked() || m.stored().Ready() || m.hosts(m.agents[0], "web") {
			t.Fatalf("after the failure: %v\n%s", m.node("a1").GetHold(), m.describe())
		}

		// A retry uses the new version. A pause lets the node finish.
		m.register(hostJob("patch", 0))
		m.spec.Retry, m.spec.Paused = 1, true
		m.set()
		m.until("a1 is done", func() bool { return m.status().GetDone() == 1 })
		time.Sleep(time.Minute)
		m.untilState("paused")
		m.expect("a3", "a1 a1")

		// An operator's change stops the node's job. The retry drains the node again.
		m.spec.Paused = false
		m.set()
		m.untilStep("a2 job")
		time.Sleep(5 * time.Second)
		m.drain(&berthv1.DrainNodeRequest{NodeId: "a2", Disable: true})
		m.untilStep("a2 job failed")
		m.spec.Retry = 2
		m.set()

		// The operator's drain of a3 neither stops the job, although its deadline has passed, nor is undone.
		m.untilStep("a4 job")
		time.Sleep(5 * time.Second)
		m.expect("a3 a4", "a1 a1 a2 a2 a3 a4")

		// A host that is skipped halfway stays out of service.
		m.spec.Skip, m.spec.Paused = []string{"a4"}, true
		m.set()
		m.untilState("paused")
		m.spec.Nodes = []string{"a5"}
		if err := m.trySet(); err == nil || !strings.Contains(err.Error(), "has started") {
			t.Errorf("changing the selection: %v", err)
		}
		m.spec.Nodes, m.spec.Cancelled = nil, true
		m.set()
		m.untilState("cancelled")
		m.expect("a3 a4", "a1 a1 a2 a2 a3 a4")
		if s := m.status(); s.GetProgress() != "4/5" || s.GetSkipped() != 1 || m.node("a4").GetHold() != nil {
			t.Errorf("after the cancellation: %v", s)
		}
		m.delete()
		m.until("the jobs are purged", func() bool { return len(m.runs("patch")) == 0 })
	})
}

// TestMaintenanceAdmitsItsJobs tightens the limits after the jobs were submitted.
func TestMaintenanceAdmitsItsJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "", "")
		defer m.close()
		m.register(hostJob("patch", 0))
		m.register(hostJob("smoke", 0))
		limit := func(priority uint32) {
			t.Helper()
			// The pool, the toleration and the jobs that the maintenance adds are exempt.
			spec := &berthv1.Limits{MaxPriority: &priority, NodePools: []string{"default"}, Tolerations: []string{"none"}, MaxCount: map[string]string{"job": "2"}}
			if _, err := call(m.cluster, setResource, &berthv1.SetResourceRequest{Kind: "limits", Name: "default", Spec: resource.Encode(spec)}); err != nil {
				t.Fatal(err)
			}
		}
		limit(10)
		m.spec = &berthv1.Maintenance{Job: "default/patch", VerifyJob: "default/smoke", StableFor: durationpb.New(time.Second)}
		m.set()
		m.untilStep("a1 wait failed")
		m.expect("", "")

		limit(50)
		m.spec.Retry = 1
		m.set()
		m.untilStep("a1 job")
		time.Sleep(5 * time.Second)
		limit(10)
		m.untilStep("a1 verify-job failed")
		if reason := m.status().GetReason(); !strings.Contains(reason, "a priority of at most 10") || len(m.runs("smoke")) > 0 {
			t.Fatalf("%s\n%s", reason, m.describe())
		}

		limit(50)
		m.spec.Retry = 2
		m.set()
		m.untilState("complete")
		m.expect("", "a1 a2")
	})
}

func TestMaintenanceChecksConstraintsBeforeDraining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "", "")
		defer m.close()
		job := hostJob("patch", 0)
		job.Constraints = []*berthv1.Constraint{{Operator: "distinct_hosts"}}
		job.Groups[0].Constraints = []*berthv1.Constraint{{Attribute: "node.name", Value: "a1"}}
		m.register(job)
		m.spec = &berthv1.Maintenance{Job: "default/patch", StableFor: durationpb.New(time.Second)}
		m.set()
		m.untilStep("a2 wait failed")
		m.expect("", "a1")
	})
}

// TestMaintenanceStopsAfterARestore restores a snapshot from the first job, while that job runs and
// again after the maintenance is complete.
func TestMaintenanceStopsAfterARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "", "")
		defer m.close()
		m.register(hostJob("patch", 0))
		m.spec = &berthv1.Maintenance{Job: "default/patch", Reboot: true, StableFor: durationpb.New(time.Second)}
		m.set()
		m.untilStep("a1 job")
		time.Sleep(3 * time.Second)
		restore := m.snapshot()
		restore()
		m.untilStep("a1 job failed")
		m.spec.Retry = 1
		m.set()
		m.untilState("complete")
		m.expect("", "a1 a2")

		restore()
		later := time.Now().Add(5 * time.Minute)
		m.until("5 minutes have passed", func() bool { return time.Now().After(later) })
		if s := m.status(); !strings.Contains(s.GetReason(), "restored") || m.reboots["a1"] != 1 || m.reboots["a2"] != 1 {
			t.Errorf("reboots %v, with the status %v", m.reboots, s)
		}
	})
}

func TestMaintenanceKeepsBudgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "", "")
		defer m.close()
		db := service("db", 1)
		db.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "0"}
		db.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Value: "a1"}}
		m.register(db)
		m.waitConverged(map[string]int{"db": 1}, time.Minute)
		m.spec = &berthv1.Maintenance{Reboot: true, DrainTimeout: durationpb.New(time.Minute), StableFor: durationpb.New(time.Second)}
		m.set()
		m.untilStep("a1 drain failed")
		if reason := m.status().GetReason(); !strings.Contains(reason, "default/db") || !m.hosts(m.agents[0], "db") || len(m.reboots) > 0 {
			t.Fatalf("%s\n%s", reason, m.describe())
		}

		// Deleting the maintenance returns a host that it has not changed.
		m.delete()
		m.expect("", "")

		m.spec.Force = true
		m.set()
		m.untilState("complete")
		m.waitConverged(map[string]int{"db": 1}, time.Minute)
		if m.reboots["a1"] != 1 || m.reboots["a2"] != 1 {
			t.Errorf("reboots: %v", m.reboots)
		}
	})
}

// TestMaintenanceKeepsTheQuorum has a node on the host of a server, while another server is down.
// The upgrade check reports the same risk.
func TestMaintenanceKeepsTheQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 3, "", "")
		defer m.close()
		a, configure := m.agents[0], m.agents[0].configure
		a.crash()
		a.configure = func(cfg *agent.Config) { configure(cfg); cfg.Name = "s1" }
		a.start()
		m.until("the node is renamed", func() bool { return m.node("s1").GetStatus() == berthv1.Node_ready })
		pinned, locked := service("pinned", 1), service("locked", 1)
		pinned.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Value: "a2"}}
		locked.Groups[0].Disruption, locked.Groups[0].Gang = &berthv1.Disruption{MaxUnavailable: "0"}, true
		for _, job := range []*berthv1.Job{pinned, locked, service("free", 2)} {
			m.register(job)
		}
		m.waitConverged(map[string]int{"pinned": 1, "locked": 1, "free": 2}, time.Minute)
		check := func() (ready bool, text string) {
			report, err := berthv1.NewOperatorServiceClient(m.user["s1"]).CheckUpgrade(t.Context(), &berthv1.CheckUpgradeRequest{})
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range report.GetFindings() {
				text += fmt.Sprintln(f.GetResult(), f.GetCheck(), f.GetMessage())
			}
			return report.GetReady(), text
		}
		if ready, text := check(); !ready || !strings.Contains(text, "ok quorum all 3 voters") || strings.Contains(text, "default/free") ||
			!strings.Contains(text, "default/pinned.g on a2: no other node meets its requirements") || !strings.Contains(text, "disruption budget allows no instance") {
			t.Errorf("the check of a healthy cluster:\n%s", text)
		}
		if _, err := call(m.cluster, stopJob, &berthv1.StopJobRequest{Job: "locked"}); err != nil {
			t.Fatal(err)
		}

		m.servers[2].crash()
		time.Sleep(20 * time.Second)
		if ready, text := check(); ready || !strings.Contains(text, "failed quorum restarting a server would lose the quorum; unreachable or lagging: s3") {
			t.Errorf("the check with a server down:\n%s", text)
		}
		m.spec = &berthv1.Maintenance{Nodes: []string{"s1"}, Reboot: true, StableFor: durationpb.New(time.Second)}
		m.set()
		time.Sleep(30 * time.Second)
		if s := m.status(); !strings.Contains(s.GetReason(), "while server s3 is unavailable") || m.node("s1").GetHold() != nil {
			t.Fatalf("with a server down: %v", s)
		}

		// The dead server still counts after its removal, for a leader that has never seen it.
		time.Sleep(2 * time.Minute)
		for _, s := range m.servers[:2] {
			s.crash()
		}
		for _, s := range m.servers[:2] {
			s.start()
		}
		m.leader()
		time.Sleep(time.Minute)
		if s := m.status(); !strings.HasSuffix(s.GetReason(), "berth server forget s3") || m.node("s1").GetHold() != nil {
			t.Fatalf("with a server removed: %v", s)
		}
		if ready, text := check(); ready || !strings.Contains(text, "unreachable or lagging: s3") {
			t.Errorf("the check with a server removed:\n%s", text)
		}
		if _, err := berthv1.NewClusterServiceClient(m.user["s1"]).ForgetServer(t.Context(), &berthv1.ForgetServerRequest{Server: "s3"}); err != nil {
			t.Fatal(err)
		}
		m.untilState("complete")
	})
}

// TestMaintenanceStopsInPlace has a replica with a volume on each node, and services that cannot move
// for other reasons.
func TestMaintenanceStopsInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "", "")
		defer m.close()
		for _, a := range m.agents {
			configure := a.configure
			a.crash()
			a.configure = func(cfg *agent.Config) { configure(cfg); cfg.HostVolumes = map[string]string{"data": t.TempDir()} }
			a.start()
		}
		db, queue, pinned := service("db", 2), service("queue", 2), service("pinned", 1)
		queue.Groups[0].Stateful = &berthv1.Stateful{StickyDisk: true}
		for _, job := range []*berthv1.Job{db, queue} {
			job.Constraints = []*berthv1.Constraint{{Operator: "distinct_hosts"}}
		}
		db.Groups[0].Volumes = []*berthv1.VolumeRequest{{Name: "data", Type: "host"}}
		db.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "0"}
		pinned.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Value: "a1"}}
		all := map[string]int{"db": 2, "queue": 2, "pinned": 1}
		for _, job := range []*berthv1.Job{db, queue, pinned} {
			m.register(job)
		}
		m.waitConverged(all, time.Minute)

		// Every obstacle is named immediately, and nothing stops while there is one.
		m.spec = &berthv1.Maintenance{Reboot: true, MaxNodes: 2, DrainTimeout: durationpb.New(10 * time.Minute), StableFor: durationpb.New(time.Second)}
		m.set()
		time.Sleep(3 * time.Second)
		for _, want := range []string{"default/db.g[", `bound to the node by host volume data, and waits for its disruption budget`, "default/pinned.g[0] fits on no other node", "stop_unmovable"} {
			if reason := m.status().GetReason(); !strings.Contains(reason, want) {
				t.Errorf("the reason lacks %q: %s", want, reason)
			}
		}
		m.spec.StopUnmovable = true
		m.set()
		time.Sleep(time.Minute)
		m.checkBudget("pinned", 1)

		db.Groups[0].Disruption.MaxUnavailable = "1"
		m.register(db)
		m.until("the maintenance ends", func() bool {
			m.checkBudget("db", 1)
			m.checkBudget("queue", 1)
			return m.status().GetState() != "running"
		})
		if s := m.status(); s.GetState() != "complete" || m.reboots["a1"] != 1 || m.reboots["a2"] != 1 {
			t.Fatalf("reboots %v, with the status %v", m.reboots, s)
		}
		for job, count := range all {
			m.checkBudget(job, count)
		}
	})
}
