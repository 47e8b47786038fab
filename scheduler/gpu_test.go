package scheduler

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// demand adds a job to the fleet's demand.
func (w *world) demand(name string, o options) {
	w.flush()
	ask := askOf(w.t, jobOf(w.t, name, o), o)
	w.wanted = append(w.wanted, Wanted{Group: ask.Group, Count: ask.Count})
	w.f.SetDemand(w.wanted)
}

// The GPU indexes agree with a full scan, under churn and changing demands.
func TestRatedAgreesWithScan(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := newChurn(t, 1000+seed)
			for i := range 8 { // add groups with GPUs
				o := c.shape()
				o["device"] = []string{"gpu," + c.pick("1", "1", "2")}
				if c.chance(2) {
					o["device"], o["share"] = []string{"gpu,1"}, []string{c.pick("150", "300", "500", "700")}
				}
				c.asks = append(c.asks, askOf(t, jobOf(t, fmt.Sprintf("gpu%d", i), o), o))
			}
			for range 4 {
				var wanted []Wanted
				for _, a := range c.asks {
					wanted = append(wanted, Wanted{a.Group, c.rng.IntN(20)})
				}
				c.w.f.SetDemand(wanted)
				c.left = c.placements + 250
				c.run()
			}
			c.w.f.SetDemand(nil)
			c.left = c.placements + 100
			c.run()
		})
	}
}

// Placements do not depend on the order of the demand or of the nodes.
func TestDemandOrder(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 1))
	var wanted []Wanted
	for i := range 12 {
		o := options{"cpu": {fmt.Sprint(500 * (1 + i%5))}, "mem": {"500"}, "device": {"gpu,1"}, "type": {"batch"}, "share": {fmt.Sprint(100 * (1 + i%9))}}
		wanted = append(wanted, Wanted{askOf(t, jobOf(t, fmt.Sprintf("job%d", i), o), o).Group, 1 + i%4})
	}
	var want []string
	for range 6 {
		w := &world{t: t, f: NewFleet(), nodes: nil}
		for _, i := range rng.Perm(9) {
			w.nodes = map[string]*berthv1.Node{}
			w.node(fmt.Sprintf("n%d", i), options{})
			w.cell(fmt.Sprintf("%dx1", 4+4*(i%3)), "16000", options{})
			for k := range 1 + i%4 {
				w.device(fmt.Sprintf("g%d", k), "gpu", options{"model": {string(rune('a' + i%2))}, "shareable": {""}})
			}
			w.flush()
		}
		rng.Shuffle(len(wanted), func(i, j int) { wanted[i], wanted[j] = wanted[j], wanted[i] })
		w.f.SetDemand(wanted)
		var asks []*Ask
		for _, x := range wanted {
			asks = append(asks, &Ask{Group: x.Group, Count: x.Count, Silent: true})
		}
		var got []string
		placed, _ := Place(w.f, asks)
		for _, p := range placed {
			got = append(got, asks[p.Ask].Group.Key.Job+" "+p.NodeName+" "+formatAssignment(p.Assignment))
		}
		if slices.Sort(got); want == nil {
			want = got
		}
		if !slices.Equal(got, want) {
			t.Fatalf("in another order:\n%v\nand\n%v", want, got)
		}
	}
}
