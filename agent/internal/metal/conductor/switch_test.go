package conductor

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const provisioningVLAN, oldVLAN, tenantVLAN = 10, 100, 200

// fakeSwitch has the port of one machine, which starts on another tenant's VLAN. The machine can
// netboot only on the provisioning VLAN.
type fakeSwitch struct {
	w       *world
	h       *hardware
	vlan    atomic.Uint32
	refuses uint32
}

func newFakeSwitch(w *world, h *hardware, refuses uint32) *fakeSwitch {
	s := &fakeSwitch{w: w, h: h, refuses: refuses}
	s.vlan.Store(oldVLAN)
	h.set(func(h *hardwareState) { h.unplugged = true })
	return s
}

func (s *fakeSwitch) configure(c *Config) {
	c.MovePort = func(ctx context.Context, _ *berthv1.Machine, vlan uint32) error {
		if err := delay.Sleep(ctx, time.Second); err != nil || vlan == s.refuses {
			return problem.New(problem.Unavailable, "", "the switch does not respond")
		}
		if s.vlan.Swap(vlan) != vlan && s.h.Powered() {
			s.w.t.Errorf("moved to VLAN %d while the machine runs %q", vlan, s.h.get().running)
		}
		s.h.set(func(h *hardwareState) { h.unplugged = vlan != provisioningVLAN })
		return nil
	}
}

func onSwitch(o *berthv1.MachineOrder) {
	spec, op := o.Machine.Spec, o.Machine.Operation
	spec.Switch, spec.SwitchPort, spec.ProvisioningVlan, op.Vlan = "tor", "swp1", provisioningVLAN, tenantVLAN
	op.Installation = &berthv1.MachineInstallation{Attachment: &berthv1.AttachmentGrant{Addresses: []string{"10.50.0.3/24"}, Routers: []string{"10.50.0.1"}}}
}

func TestPortMovesSurviveTakeover(t *testing.T) {
	files := newFiles(t, imageChunks)
	for _, c := range []struct {
		scenario, step string
		want           uint32
	}{
		{"deploy", "provisioning VLAN", tenantVLAN}, {"deploy", "tenant VLAN", tenantVLAN}, {"media", "tenant VLAN", tenantVLAN}, {"restart", "tenant VLAN", tenantVLAN},
		{"clean", "provisioning VLAN", provisioningVLAN}, {"rescue", "provisioning VLAN", provisioningVLAN}, {"inspect", "provisioning VLAN", provisioningVLAN},
	} {
		for moment, arrange := range moments {
			t.Run(fmt.Sprint(c.scenario, " ", moment, " ", c.step), func(t *testing.T) {
				simulate(t, files, func(t *testing.T, w *world, h *hardware) {
					s := newFakeSwitch(w, h, 0)
					p := w.newProcess(1, s.configure)
					arrange(w, c.step, func() { p.crash(); w.newProcess(2, s.configure).start() })
					p.start()
					w.assign(h, scenarios[c.scenario], onSwitch)
					result := w.awaitResult(h)
					moved := slices.ContainsFunc(result.Progress.Stages, func(s *berthv1.MachineStage) bool { return s.Name == c.step && s.FinishTime != nil })
					if result.Failure != nil || result.Progress.Attempt != 1 || !moved || s.vlan.Load() != c.want {
						t.Errorf("VLAN %d after %v", s.vlan.Load(), result)
					}
					if drive := h.get().configDrive; drive != nil && !bytes.Contains(drive, []byte("10.50.0.3")) {
						t.Error("the config drive lacks the granted address")
					}
					checkSuccess(t, w.servers.get(h.id), h, c.scenario, fault{})
				})
			})
		}
	}
}

func TestFailingSwitchHook(t *testing.T) {
	files := newFiles(t, imageChunks)
	for _, c := range []struct {
		scenario, stage, reason string
		refuses                 uint32
		netboots                int
	}{
		{"clean", "provisioning VLAN", "does not respond", provisioningVLAN, 0},
		{"deploy", "provisioning VLAN", "does not respond", provisioningVLAN, 0},
		{"deploy", "tenant VLAN", "does not respond", tenantVLAN, 1},
		{"restart", "tenant VLAN", "does not respond", tenantVLAN, 0},
		{"deploy", "prepare", "no switch hook", 0, 0},
	} {
		t.Run(c.scenario+" "+c.stage, func(t *testing.T) {
			simulate(t, files, func(t *testing.T, w *world, h *hardware) {
				configure, hooked := newFakeSwitch(w, h, c.refuses).configure, c.refuses != 0
				if !hooked {
					configure = nil
				}
				w.newProcess(1, configure).start()
				w.assign(h, scenarios[c.scenario], onSwitch)
				failure := w.awaitResult(h).GetFailure()
				if failure.GetStage() != c.stage || !strings.Contains(failure.GetProblem().GetReason(), c.reason) {
					t.Errorf("failure: %v", failure)
				}
				// Without a hook, the running system is left alone.
				if h.Powered() == hooked || h.get().netboots != c.netboots {
					t.Errorf("powered: %t, after %d netboots", h.Powered(), h.get().netboots)
				}
			})
		})
	}
}
