package clustercheck

import (
	"fmt"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestUnhealthyDriverFailsOnlyWhereThePoolUsesIt(t *testing.T) {
	node := func(pool string, healthy bool, host *berthv1.VMHost) *berthv1.Node {
		return &berthv1.Node{
			Pool: pool, Attributes: map[string]string{berthv1.AttributeCheckFiles: "/check"},
			Drivers: []*berthv1.DriverInfo{{Name: "qemu", Healthy: healthy, VmHost: host}},
		}
	}
	bare := node("vms", true, nil)
	bare.Attributes = nil
	r := &run{inUse: map[poolDriver]bool{{"vms", "qemu"}: true}}
	for name, c := range map[string]struct {
		node *berthv1.Node
		want string
	}{
		"healthy":           {node("vms", true, nil), "runs"},
		"unhealthy":         {node("vms", false, nil), "failed"},
		"unused":            {node("web", false, nil), "skipped"},
		"no KVM":            {node("vms", true, &berthv1.VMHost{KvmProblem: "off"}), "failed"},
		"emulation allowed": {node("vms", true, &berthv1.VMHost{KvmProblem: "off", EmulationAllowed: true}), "runs"},
		"no files":          {bare, "unknown"},
	} {
		got := "runs"
		if why := r.usable(c.node, c.node.GetDrivers()[0]); why != nil {
			got = why.outcome.String()
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestHostThatSkipsEverythingIsNotHealthy(t *testing.T) {
	r := &run{Controller: &Controller{Host: &feature.Host{Backend: &rpc.Backend{Store: state.New()}}}, report: newReport(time.Now())}
	n := &berthv1.Node{Name: "h1"}
	r.report.add(rowVM, "h1", skipped("busy"))
	if got := r.testHost(n).outcome; got != berthv1.CheckResult_unknown {
		t.Errorf("a busy host is %s", got)
	}
	r.report.add(poolRow("local"), "h1", passed("1 ms"))
	if got := r.testHost(n).outcome; got != berthv1.CheckResult_ok {
		t.Errorf("a host that has passed a test is %s", got)
	}
}

func TestRebootInterruptsTheTests(t *testing.T) {
	store, n := state.New(), &berthv1.Node{Id: "1", Status: berthv1.Node_ready, FeatureLevel: berthv1.FeatureLevel(), BootId: "second"}
	store.Update(1, time.Now(), func(tx *state.Tx) { tx.PutNode(n) })
	if why := interrupted(store.View(), n); why != nil {
		t.Errorf("a host that has kept running: %v", why)
	}
	if why := interrupted(store.View(), &berthv1.Node{Id: "1", BootId: "first"}); why == nil || why.outcome != berthv1.CheckResult_unknown {
		t.Errorf("a host that has rebooted: %v", why)
	}
}

func TestPartnersComeFromTheSamePoolFirst(t *testing.T) {
	node := func(name, pool string) *berthv1.Node { return &berthv1.Node{Name: name, Pool: pool} }
	r := &run{peers: []*berthv1.Node{node("a", "web"), node("b", "web"), node("c", "gpu"), node("unsuitable", "gpu")}}
	var names []string
	for _, n := range r.withPartners([]*berthv1.Node{node("x", "gpu")}, func(n *berthv1.Node) bool { return len(n.GetName()) == 1 }) {
		names = append(names, n.GetName())
	}
	if fmt.Sprint(names) != "[x c a]" {
		t.Errorf("got %v", names)
	}
}

func TestGPUWithoutADriverIsTestedThroughVFIO(t *testing.T) {
	driverless, ofPlugin := deviceSet{kind: "gpu"}, deviceSet{kind: "gpu", plugin: "example.com/gpu"}
	if got := fmt.Sprint(deviceProbe(nil, driverless, 2, true), deviceProbe(nil, ofPlugin, 2, true)); got != "[open 1 /dev/vfio/[0-9]*] [granted gpu 2]" {
		t.Errorf("got %s", got)
	}
}

func TestHostThatIsHeldForAnotherJobIsBusy(t *testing.T) {
	for check, want := range map[string]berthv1.CheckResult_Outcome{
		"held": berthv1.CheckResult_skipped, "whole_node": berthv1.CheckResult_skipped, "volume": berthv1.CheckResult_unknown,
	} {
		e := &berthv1.Explanation{Failed: []*berthv1.FailedCheck{{Check: "constraint"}, {Check: "driver"}, {Check: check}}}
		if got := resultOf(unplaced(e), "").outcome; got != want {
			t.Errorf("%s: %s, want %s", check, got, want)
		}
	}
}

func TestDCGMRunsOnlyOnAnIdleHost(t *testing.T) {
	gpus := deviceSet{kind: "gpu", driver: "nvidia"}
	if got := fmt.Sprint(deviceProbe(nil, gpus, 8, true), deviceProbe(nil, gpus, 7, false)); got != "[nvidia dcgm] [nvidia]" {
		t.Errorf("got %s", got)
	}
}
