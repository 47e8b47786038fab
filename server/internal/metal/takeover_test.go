package metal

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
)

// handOver waits until next holds m1, and fails if both conductors may ever act on it.
func (f *fixture) handOver(previous, next *testConductor) {
	f.t.Helper()
	for range 600 {
		if f.sleep(100 * time.Millisecond); next.order("m1") != nil {
			f.equal(previous.order("m1"), "<nil>")
			return
		}
	}
	f.t.Fatal("no takeover")
}

func TestTakeover(t *testing.T) {
	for name, lose := range map[string]func(*fixture, *testConductor){
		"killed":           func(*fixture, *testConductor) {},
		"with an election": func(f *fixture, _ *testConductor) { f.sleep(5 * time.Second); f.stop(); f.lead() },
		"no longer allowed": func(f *fixture, _ *testConductor) {
			spec := proto.CloneOf(f.machine("m1").GetSpec())
			spec.Conductors = []string{"c2"}
			f.must(errorOf(f.Enroll(f.t.Context(), &berthv1.EnrollMachineRequest{Name: "m1", Spec: spec, Update: true})))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(f *fixture) {
				c1 := f.deployed()
				c2, elsewhere := f.conductor("c2", ""), f.conductor("c3", "other")
				f.must(f.do("m1", "reinstall"))
				old := c1.order("m1")
				f.must(c1.send(old, &berthv1.ReportMachineRequest{Progress: &berthv1.MachineProgress{Step: "write image", Nonce: "n1"}}))
				c1.kill()
				lose(f, c1)
				f.handOver(c1, c2)
				op := c2.order("m1").GetMachine().GetOperation()
				f.equal([]any{op.GetId() == old.GetMachine().GetOperation().GetId(), op.GetProgress().GetNonce(), elsewhere.order("m1")}, "[true n1 <nil>]")
				f.contains(c1.send(old, &berthv1.ReportMachineRequest{}), "does not hold")
				f.equal(c2.work(), "m1 deploy m1-root")
			})
		})
	}
}

func TestLosingEveryConductorChangesNothing(t *testing.T) {
	inBubble(t, func(f *fixture) {
		f.deployed().kill()
		f.sleep(time.Minute)
		revision := f.machine("m1").GetModifyRevision()
		f.sleep(20 * time.Minute)
		f.equal([]any{f.allocs("db"), f.machine("m1").GetConductor(), f.machine("m1").GetModifyRevision() - revision}, "[[0@m1 running] <nil> 0]")
		f.equal(f.conductor("c2", "").work(), "")
	})
}

func (f *fixture) setStatus(status berthv1.Node_Status, ids ...string) {
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: ids, Status: &status}}})
}

// hosts adopts n machines, each with an agent, and enables fencing.
func (f *fixture) hosts(c *testConductor, n int) (ids []string) {
	for i := range n {
		f.enroll(fmt.Sprint("m", i), 8, "adopt")
		ids = append(ids, f.agent(fmt.Sprint("host-m", i)))
	}
	c.work()
	f.must(f.SetPolicy(f.t.Context(), &berthv1.FencingPolicy{Enabled: true}))
	return ids
}

func TestFencingReplacesStatefulInstance(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		hosts := f.hosts(c, 2)
		f.submit(f.parse(`job "db" {
			affinity {
			  attribute = "node.name"
			  value     = "host-m0"
			}
			group "g" {
			  stateful {}
			  task "t" { driver = "mock" }
			}
		}`))
		f.setStatus(berthv1.Node_down, hosts[0])
		f.sleep(time.Minute)
		f.equal(c.work(), "")
		f.sleep(time.Minute)
		c.fail("m0", "power off")
		f.equal(f.allocs("db"), "[0@host-m0 unknown]")

		f.must(f.do("m0", "retry"))
		f.sleep(time.Minute)
		f.contains(f.machine("m0").GetFenceBlocked(), "budget of 1 per 1h0m0s is spent")
		f.sleep(time.Hour)
		f.equal(c.work(), "m0 fence")
		if allocs := f.allocs("db"); len(allocs) != 1 || strings.Contains(allocs[0], "host-m0") {
			f.t.Errorf("allocations after fencing: %v", allocs)
		}
		f.sleep(70 * time.Minute)
		f.equal(c.work(), "")
	})
}

func TestFencingMovesOnlyVMsOnSharedStorage(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		hosts := f.hosts(c, 2)
		for name, storage := range map[string]string{"shared": `storage = "nfs"`, "local": ""} {
			f.submit(f.parse(fmt.Sprintf(`job %q {
				affinity {
				  attribute = "node.name"
				  value     = "host-m0"
				}
				group "g" {
				  stateful { sticky_disk = true }
				  on_disconnect { lost_after = "1h" }
				  task "vm" {
				    driver = "qemu"
				    config {
				      image = "debian"
				      %s
				    }
				  }
				}
			}`, name, storage)))
		}
		f.setStatus(berthv1.Node_down, hosts[0])
		f.sleep(3 * time.Minute)
		f.equal(f.allocs("shared"), "[0@host-m0 unknown]")
		f.equal(c.work(), "m0 fence")
		f.equal(f.allocs("local"), "[0@host-m0 unknown]")
		if allocs := f.allocs("shared"); len(allocs) != 1 || strings.Contains(allocs[0], "host-m0") {
			f.t.Errorf("the VM on shared storage has the allocations %v", allocs)
		}
	})
}

// Sleeping hosts must not make a partition of the others look small.
func TestFencingIgnoresSleepingHosts(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		hosts := f.hosts(c, 8)
		for _, id := range hosts[2:] {
			hold := &berthv1.HoldChange{Owner: "node_pool/default", Action: berthv1.HoldChange_acquire, Power: &berthv1.HostPower{Phase: berthv1.HostPower_off}}
			f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{id}, Hold: hold}}})
		}
		f.setStatus(berthv1.Node_down, hosts...)
		f.sleep(10 * time.Minute)
		f.equal(c.work(), "")
		f.contains(f.machine("m0").GetFenceBlocked(), "2 of 3 hosts are lost")
	})
}

func TestFencingHoldsBack(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		hosts := f.hosts(c, 8)
		f.setStatus(berthv1.Node_down, hosts[:4]...)
		f.sleep(10 * time.Minute)
		f.equal(c.work(), "")
		f.contains(f.machine("m0").GetFenceBlocked(), "4 of 9 hosts are lost")

		f.agent("host-m0") // reinstalled, and joined with a new ID
		f.must(f.do("m1", "maintenance"))
		f.setStatus(berthv1.Node_ready, hosts[2:4]...)
		f.equal(c.work(), "")
		f.setStatus(berthv1.Node_ready, hosts[1])

		spec := proto.CloneOf(f.machine("m7").GetSpec())
		spec.HostNode = "host-m6"
		f.must(errorOf(f.Enroll(f.t.Context(), &berthv1.EnrollMachineRequest{Name: "m7", Spec: spec, Update: true})))
		f.setStatus(berthv1.Node_down, hosts[6])
		f.sleep(3 * time.Minute)
		f.contains(f.machine("m6").GetFenceBlocked(), "several machines")
		f.setStatus(berthv1.Node_ready, hosts[6])

		f.setStatus(berthv1.Node_down, hosts[4:6]...)
		f.sleep(10 * time.Minute)
		f.equal(strings.Count(c.work(), "fence"), "1")
	})
}

// Under any order of job changes, operator actions, failures and elections, data is lost only by
// cleaning or by its own job's installation, and no job runs on another job's data.
func TestRandomHistories(t *testing.T) {
	for seed := range uint64(suite.Size(3, 8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, func(f *fixture) {
				h := &history{fixture: f, c: f.conductor("c1", ""), rng: rand.New(rand.NewPCG(seed, 0)), mayClean: map[string]bool{}}
				f.content["m2-data"] = "foreign"
				for _, name := range historyMachines {
					f.enroll(name, 8, "")
				}
				for range 150 {
					h.disturb()
					h.execute()
				}
				for _, name := range historyMachines {
					_, _, _ = f.do(name, "resume"), f.do(name, "retry"), f.do(name, "unrescue")
				}
				h.c.work()
				for m := range f.store.View().Machines("") {
					if m.GetOperation() != nil || (m.GetAllocId() != "") != (m.GetPhase() == berthv1.Machine_active) {
						t.Errorf("machine did not settle: %v", m)
					}
				}
				f.equal(fsm.Audit(f.store.View()), "[]")
			})
		})
	}
}

var historyMachines = []string{"m0", "m1", "m2"}

type history struct {
	*fixture
	c        *testConductor
	rng      *rand.Rand
	mayClean map[string]bool // by machine
}

func (h *history) pick(from ...string) string { return from[h.rng.IntN(len(from))] }

func (h *history) disturb() {
	h.sleep(time.Second)
	name, job := h.pick(historyMachines...), h.pick("a", "b")
	switch what := h.pick("run", "run", "stop", "discard", "fail", "elect", "retry", "retry", "clean", "inspect", "rescue", "unrescue", "maintenance", "resume", "resume", "reinstall"); what {
	case "run":
		h.submit(h.job(job, "count = "+h.pick("1", "2"), fmt.Sprintf("image = %q\n%s", h.pick("debian", "ubuntu"), smallest)))
	case "stop", "discard":
		if h.store.View().Job("default", job) != nil {
			for m := range h.store.View().Machines("") {
				h.mayClean[m.GetName()] = h.mayClean[m.GetName()] || what == "discard" && m.GetOwner().GetJob() == job
			}
			h.stopJob(job, what == "discard")
		}
	case "fail":
		if h.c.order(name).GetMachine().GetOperation() != nil {
			h.c.fail(name, "any")
		}
	case "elect":
		h.stop()
		h.lead()
	default:
		h.mayClean[name] = h.do(name, what) == nil && what == "clean" || h.mayClean[name]
	}
}

func (h *history) execute() {
	for _, name := range historyMachines {
		h.sleep(330 * time.Millisecond)
		m := h.c.order(name).GetMachine()
		op, job := m.GetOperation(), m.GetOwner().GetJob()
		if op == nil || op.GetId() != h.machine(name).GetOperation().GetId() || h.rng.IntN(3) == 0 {
			continue
		}
		runs := op.GetKind() == berthv1.MachineOperation_deploy || op.GetKind() == berthv1.MachineOperation_boot
		for _, content := range []string{h.content[name+"-root"], h.content[name+"-data"]} {
			if content != "" && (runs && content != job || op.GetKind() == berthv1.MachineOperation_clean && !h.mayClean[name]) {
				h.t.Fatalf("%s holds the data of %s, and got: %v", name, content, m)
			}
		}
		data := h.content[name+"-data"]
		h.c.step(name)
		if op.GetKind() == berthv1.MachineOperation_clean {
			h.mayClean[name] = false
		} else if h.equal(h.content[name+"-data"], data); runs {
			h.content[name+"-data"] = job
		}
	}
}
