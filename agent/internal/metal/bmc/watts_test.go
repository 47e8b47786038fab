package bmc

import (
	"testing"

	"github.com/berthd/berth/internal/testkit/bmcsim"
)

func TestWatts(t *testing.T) {
	t.Parallel()
	machine := &powerSwitch{}
	sim, err := bmcsim.Start(bmcsim.Config{Machine: machine, Username: username, Password: password, OnWatts: 310, OffWatts: 12})
	must(t, err)
	t.Cleanup(sim.Close)
	for _, address := range []string{sim.IPMI(), sim.Redfish()} {
		c := newClient(t, Endpoint{Address: address, Username: username, Password: password, CA: sim.CA()})
		for action, want := range map[Action]float64{PowerOn: 310, PowerOff: 12} {
			must(t, c.SetPower(t.Context(), action))
			if watts, err := c.Watts(t.Context()); watts == nil || *watts != want {
				t.Errorf("%s after %s: %v, %v; want %g W", address, action, watts, err, want)
			}
		}
	}
}

func TestWattsAreUnknownWithoutAMeter(t *testing.T) {
	forEachBMC(t, func(t *testing.T, e Endpoint) {
		if watts, err := newClient(t, e).Watts(t.Context()); watts != nil || err != nil {
			t.Errorf("got %v, %v", watts, err)
		}
	})
}
