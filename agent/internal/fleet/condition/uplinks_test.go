package condition

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/network/uplink"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// links writes files below /sys/class/net, given as FILE=TEXT.
func (f *fixture) links(files ...string) {
	for _, file := range files {
		path, text, _ := strings.Cut(file, "=")
		f.write("sys/class/net/"+path, text+"\n")
	}
}

func (f *fixture) expectUplinks(conditions, want string) {
	f.t.Helper()
	n := f.expect(time.Minute, conditions)
	if got := fmt.Sprint(uplink.Load(n.GetAttributes())); got != want || len(n.GetTaints()) > 0 {
		f.t.Errorf("uplinks %s, want %s; taints %v", got, want, n.GetTaints())
	}
}

func (f *fixture) useLinks(links ...uplink.Link) {
	f.stop()
	f.cfg.TenantLinks = func() []uplink.Link { return links }
	f.start()
}

func TestBondBelowAVLAN(t *testing.T) {
	onHost(t, Settings{}, func(f *fixture) {
		f.links("bond0.100/operstate=up", "bond0.100/lower_bond0=", "bond0/operstate=up", "bond0/bonding/slaves=eth2 eth1",
			"eth1/operstate=up", "eth1/bonding_slave/mii_status=up", "eth2/operstate=up", "eth2/bonding_slave/state=backup")
		f.useLinks(uplink.Link{Name: "bond0.100", Use: "public"})
		f.expectUplinks("", "[{bond0.100 up public [{eth1 up} {eth2 standby}]}]")

		before := f.changes.Load()
		f.links("eth2/operstate=down")
		f.expect(defaultInterval, "")
		f.links("eth2/operstate=up")
		if f.expect(time.Minute, ""); f.changes.Load() != before {
			t.Error("a link that was down for one round has changed the node")
		}

		f.links("eth1/bonding_slave/mii_status=going back", "eth2/bonding_slave/state=active")
		f.expectUplinks("bond-degraded", "[{bond0.100 degraded public [{eth1 down} {eth2 up}]}]")
		if c := f.expect(0, "bond-degraded").GetConditions()[0]; !slices.Contains(c.GetEvidence(), "member eth1 is down") {
			t.Errorf("the evidence does not name the member: %v", c)
		}
		f.links("eth2/operstate=down", "bond0/operstate=down", "bond0.100/operstate=lowerlayerdown")
		f.expectUplinks("ovn-uplink-down", "[{bond0.100 down public [{eth1 down} {eth2 down}]}]")
		f.links("eth2/operstate=up", "bond0/operstate=up", "bond0.100/operstate=up", "bond0/bonding/slaves=eth2")
		f.expectUplinks("bond-degraded", "[{bond0.100 degraded public [{eth1 missing} {eth2 up}]}]")
		f.links("bond0/bonding/slaves=eth2 eth3", "eth3/operstate=up")
		f.expectUplinks("", "[{bond0.100 up public [{eth2 up} {eth3 up}]}]")
		must(t, os.RemoveAll(filepath.Join(f.cfg.Root, "sys/class/net/bond0.100")))
		f.expectUplinks("ovn-uplink-down", "[{bond0.100 missing public []}]")
		f.useLinks()
		f.expectUplinks("", "[]")
	})
}

func TestLACPBondOfTheHost(t *testing.T) {
	onHost(t, Settings{Uplinks: []string{"bond0", "eth0"}}, func(f *fixture) {
		f.links("eth0/operstate=up", "bond0/operstate=up", "bond0/bonding/slaves=eth1 eth2", "bond0/bonding/ad_aggregator=1",
			"eth1/operstate=up", "eth1/bonding_slave/ad_aggregator_id=1", "eth2/operstate=up", "eth2/bonding_slave/ad_aggregator_id=2")
		f.expectUplinks("bond-degraded", "[{bond0 degraded host [{eth1 up} {eth2 unaggregated}]}]")
		f.links("eth2/bonding_slave/ad_aggregator_id=1")
		f.useLinks(uplink.Link{Name: "bond0", Use: "tunnels"})
		f.expectUplinks("", "[{bond0 up host, tunnels [{eth1 up} {eth2 up}]}]")
		f.links("bond0/operstate=down")
		f.expect(time.Minute, "uplink-down")
	})
}

func TestBondOfOpenVSwitch(t *testing.T) {
	onHost(t, Settings{}, func(f *fixture) {
		f.links("eth1/operstate=up", "eth2/operstate=up", "tap0/operstate=down")
		f.useLinks(uplink.Link{Name: "br-ex", Use: "public", Ports: [][]string{{"eth1", "eth2"}, {"tap0"}}})
		f.expectUplinks("", "[{br-ex up public [{eth1 up} {eth2 up}]}]")
		f.links("eth2/operstate=down")
		f.expectUplinks("bond-degraded", "[{br-ex degraded public [{eth1 up} {eth2 down}]}]")
		f.links("eth1/operstate=down")
		f.expectUplinks("ovn-uplink-down", "[{br-ex down public [{eth1 down} {eth2 down}]}]")
	})
}

func TestOwnCheckReplacesBondDegraded(t *testing.T) {
	const name = berthv1.ConditionBondDegraded
	for want, check := range map[int]Check{0: {Name: name, KernelLog: []string{"bond"}}, 1: {Name: name, Command: []string{"/bin/true"}}} {
		m, err := New(Config{Settings: Settings{Root: t.TempDir(), Checks: []Check{check}}, DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		m.stopScripts()
		detectors := slices.DeleteFunc(m.detectors, func(d *detector) bool { return d.name != name })
		if len(detectors) != want || m.cfg.Action(name) != Taint {
			t.Errorf("%v has %d detectors and the action %s", check, len(detectors), m.cfg.Action(name))
		}
	}
}
