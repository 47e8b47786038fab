package conductor

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The servers withdraw their consent while the BMC is unreachable, in the middle of a step.
func TestFenceRepeatsItsCommandOnlyWithConsent(t *testing.T) {
	simulate(t, newFiles(t, 1), func(t *testing.T, w *world, h *hardware) {
		w.newProcess(1, nil).start()
		w.assign(h, simple(berthv1.MachineOperation_boot))
		w.awaitResult(h)
		on := func() (on bool) {
			h.set(func(s *hardwareState) { on = s.cut != nil })
			return on
		}
		h.set(func(s *hardwareState) { s.dead = true })
		w.assign(h, simple(berthv1.MachineOperation_fence))
		w.awaitStep(h, "power off")
		time.Sleep(time.Second)
		w.servers.refusing.Store(true)
		time.Sleep(30 * time.Second)
		h.set(func(s *hardwareState) { s.dead = false })
		if time.Sleep(10 * time.Minute); !on() {
			t.Fatal("the machine was powered off while the servers refused reports")
		}
		w.servers.refusing.Store(false)
		if r := w.awaitResult(h); r.GetFailure() != nil || on() {
			t.Errorf("the machine was not fenced: %v", r)
		}
	})
}
