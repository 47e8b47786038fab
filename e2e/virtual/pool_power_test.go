package virtual

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
)

// thirds returns a service of which three instances fill a host.
func thirds(name string, count int) *berthv1.Job { return withMemory(service(name, count), 2200) }

// wholeHosts returns a batch job whose instances each fill a host.
func wholeHosts(name string, count int, runFor string) *berthv1.Job {
	job := withConfig(withMemory(service(name, count), 6600), map[string]any{"run_for": runFor})
	job.Type, job.Groups[0].Restart = berthv1.Job_batch, nil
	return job
}

func TestHostSleepsAndIsReplacedIfItDoesNotWake(t *testing.T) {
	inPowerLab(t, 1, 4, func(l *powerLab) {
		l.setPolicy(quickSleep())
		l.untilStates("on asleep asleep asleep")
		l.expectLog("m4 power_off, m3 power_off, m2 power_off")
		l.expectProblems()

		l.register(withMemory(service("huge", 1), 64<<10)) // it fits nowhere
		l.pass(time.Minute)
		l.expectLog("")

		l.broken["m2"] = true
		l.register(wholeHosts("pair", 2, "10m"))
		l.untilRunning(2)
		l.untilStates("on failed on asleep")
		l.expectLog("m2 boot, m3 boot")
		l.expectProblems("node//a2/wake")
		l.pass(3 * time.Minute)
		if why := l.status().GetHosts()[2].GetReason(); !strings.HasSuffix(why, "is a batch job") {
			l.t.Errorf("a3 stays on because %q", why)
		}

		l.broken["m2"] = false
		l.must(berthv1.NewPoolPowerServiceClient(l.conn()).WakeNode(l.t.Context(), &berthv1.WakeNodeRequest{NodeId: "a2"}))
		l.untilStates("on on on asleep")
		l.expectProblems()

		l.must(berthv1.NewResourceServiceClient(l.conn()).DeleteResource(l.t.Context(), &berthv1.DeleteResourceRequest{Kind: "node_pool", Name: "default"}))
		l.until("the pool is no longer managed", func() bool { return l.status() == nil })
		for _, a := range l.agents {
			if n := l.node(a.name); n.GetStatus() != berthv1.Node_ready || n.GetEligibility() != berthv1.Node_eligible || n.GetHold() != nil {
				l.t.Errorf("%s is %s and %s", a.name, n.GetStatus(), n.GetEligibility())
			}
		}
	})
}

// Under a changing load, all work runs, a host is powered off only if the rest survive a failure, and nothing is powered
// on again while the load stays the same.
func TestPoolPowerKeepsTheMarginAndDoesNotFlap(t *testing.T) {
	for seed := range uint64(seeds(8)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inPowerLab(t, suite.Size(1, 3), 5, func(l *powerLab) {
				rng, count := rand.New(rand.NewPCG(seed, 0)), 0
				needed := func() int { return (count+2)/3 + 1 }
				awake := func() int { return strings.Count(" "+l.states(), " on") }
				var lastOff time.Time
				l.beforeOff = func(a *agentHost) {
					if awake() < needed() || time.Since(lastOff) < 15*time.Second {
						l.t.Fatalf("%s is powered off %s after the last, with %d instances on %s", a.name, time.Since(lastOff), count, l.states())
					}
					lastOff = time.Now()
				}
				l.setPolicy(quickSleep())
				for range suite.Size(2, 5) {
					count = 1 + rng.IntN(12)
					l.register(thirds("web", count))
					if l.pass(time.Duration(rng.IntN(90)) * time.Second); len(l.servers) > 1 {
						leader := l.leader()
						leader.crash()
						leader.start()
					}
					l.until("enough hosts are on", func() bool { return l.running() == count && awake() >= needed() })
					l.log = nil
					l.until("the spare hosts sleep", func() bool { return awake() == needed() && strings.Count(l.states(), "asleep") == 5-needed() })
					if l.pass(2 * time.Minute); slices.ContainsFunc(l.log, func(op string) bool { return strings.HasSuffix(op, "boot") }) || l.running() != count {
						l.t.Fatalf("with %d instances, %d run after %v: %v", count, l.running(), l.log, l.status())
					}
				}
			})
		})
	}
}

func TestReservationsAndGangsWakeHosts(t *testing.T) {
	suite.Full(t)
	inPowerLab(t, 1, 3, func(l *powerLab) {
		l.setPolicy(quickSleep())
		l.untilStates("on asleep asleep")
		start := time.Now().Add(5 * time.Minute)
		l.must(berthv1.NewReservationServiceClient(l.conn()).CreateReservation(l.t.Context(), &berthv1.CreateReservationRequest{Count: 3, Reservation: &berthv1.Reservation{
			Name: "class", Namespaces: []string{"default"}, StartTime: timestamppb.New(start), EndTime: timestamppb.New(start.Add(2 * time.Minute)),
		}}))
		if l.untilStates("on on on"); time.Until(start) < 0 || time.Until(start) > 2*time.Minute {
			l.t.Errorf("the hosts are on %s before the reservation", time.Until(start))
		}
		l.untilStates("on asleep asleep")

		// The gang needs the busy host too, so it does not fit even with all hosts on.
		l.register(wholeHosts("first", 1, "6m"))
		l.untilRunning(1)
		gang := wholeHosts("gang", 3, "1m")
		gang.Groups[0].Gang = true
		l.register(gang)
		l.untilStates("on on on")
		l.log = nil
		l.untilRunning(3)
		l.expectLog("")
	})
}

func TestMassOutageOnlyWakesHosts(t *testing.T) {
	suite.Full(t)
	inPowerLab(t, 1, 4, func(l *powerLab) {
		policy := quickSleep()
		policy.Power.MinHosts = 3
		l.setPolicy(policy)
		l.untilStates("on on on asleep")
		l.log = nil
		for _, a := range l.agents[:2] {
			a.setPartitioned(true)
		}
		if l.pass(5 * time.Minute); l.status().GetPaused() == "" {
			l.t.Errorf("the pool is not paused: %v", l.status())
		}
		l.expectLog("m4 boot")
		l.agents[0].setPartitioned(false)
		l.untilStates("on down on on")
	})
}

func TestIneligibleHostStaysAsleep(t *testing.T) {
	suite.Full(t)
	inPowerLab(t, 1, 2, func(l *powerLab) {
		l.setPolicy(quickSleep())
		l.untilStates("on asleep")
		set := func(e berthv1.Node_Eligibility) {
			l.must(berthv1.NewNodeServiceClient(l.conn()).SetNodeEligibility(l.t.Context(), &berthv1.SetNodeEligibilityRequest{NodeId: "a2", Eligibility: e}))
		}
		set(berthv1.Node_ineligible)
		l.register(wholeHosts("pair", 2, "10m"))
		l.pass(2 * time.Minute)
		l.expectLog("m2 power_off")
		set(berthv1.Node_eligible)
		l.untilRunning(2)
	})
}

func TestWrongBMCIsPoweredOnAgainAndLeftAlone(t *testing.T) {
	suite.Full(t)
	inPowerLab(t, 1, 2, func(l *powerLab) {
		policy := quickSleep()
		policy.Power.KeepOn, l.miswired["m2"] = []string{"a1"}, true
		l.setPolicy(policy)
		l.pass(12 * time.Minute)
		l.expectLog("m2 power_off, m2 boot")
		l.expectProblems("node//a2/power-off")
		l.untilStates("on on")
	})
}

func TestRestoreLosesNoSleepingHost(t *testing.T) {
	suite.Full(t)
	inPowerLab(t, 1, 4, func(l *powerLab) {
		policy := quickSleep()
		policy.Power.MinHosts = 3
		l.setPolicy(policy)
		l.untilStates("on on on asleep")
		restore := l.snapshot()
		policy.Power.MinHosts, policy.Power.KeepOn = 3, []string{"a4"}
		l.setPolicy(policy)
		l.untilStates("on on asleep on")
		restore()
		l.pass(time.Minute)
		m := l.view().MachineNamed("m3")
		l.must(berthv1.NewConductorServiceClient(l.conn()).ReportMachine(l.t.Context(), &berthv1.ReportMachineRequest{
			NodeId: l.conductor, MachineId: m.GetId(), Epoch: m.GetEpoch(), Power: berthv1.Machine_off,
		}))
		l.untilStates("on on on on")
		l.untilStates("on on on asleep")
		l.expectProblems()
	})
}

func TestMachineIsBorrowedErasedAndReturned(t *testing.T) {
	inPowerLab(t, 1, 1, func(l *powerLab) {
		s, dir := l.servers[0], l.t.TempDir()
		s.crash()
		s.configure = func(cfg *server.Config) { cfg.Consensus.DataDir = dir } // for images
		s.start()
		l.pass(30 * time.Second)
		upload, err := berthv1.NewImageServiceClient(l.conn()).ImportImage(l.t.Context())
		l.must(nil, err)
		l.must(nil, upload.Send(&berthv1.ImportImageRequest{Image: &berthv1.Image{Name: "debian", Format: "raw"}, Data: make([]byte, 4096)}))
		l.must(upload.CloseAndRecv())
		for i, name := range []string{"b1", "b2", "b3"} {
			l.enroll(name, "", &berthv1.MachineSpec{BootMac: fmt.Sprint("02:00:00:00:00:0", i+1)})
		}
		l.pass(30 * time.Second)
		l.setPolicy(&berthv1.NodePoolPolicy{Borrow: &berthv1.PoolBorrowPolicy{
			MaxMachines: 1, Config: &berthv1.MetalConfig{Image: "debian"}, IdleTime: durationpb.New(time.Minute), JoinTimeout: durationpb.New(2 * time.Minute),
		}})
		l.log, l.broken["b1"] = nil, true

		l.register(wholeHosts("three", 3, "5m"))
		l.untilRunning(2)
		l.untilStates("on on")
		l.expectProblems("machine//b1/join")
		l.untilStates("on")
		slices.SortStableFunc(l.log, func(a, b string) int { return strings.Compare(a[:2], b[:2]) })
		l.expectLog("b1 deploy, b1 power_off, b1 clean, b2 deploy, b2 power_off, b2 clean")
		view := l.view()
		for _, name := range []string{"b1", "b2"} {
			if m := view.MachineNamed(name); m.GetPhase() != berthv1.Machine_available || len(slices.Collect(view.NodesByName(name))) != 1 {
				l.t.Errorf("%s is %s, or its host's node remains", name, m.GetPhase())
			}
		}
	})
}
