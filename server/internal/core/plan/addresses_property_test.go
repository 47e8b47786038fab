package plan

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// auditAddresses checks that no address is granted twice, and that the port table matches the allocations.
func auditAddresses(t *testing.T, view *state.View) {
	t.Helper()
	owners, holders := map[string]string{}, 0
	for a := range view.Allocs("") {
		for _, g := range a.GetAssignment().GetAttachments() {
			if a.Terminal() || !view.Port("default", g.GetNetwork(), g.GetPort()).HeldBy(a.GetId()) && !a.Wanted() {
				continue // it has exited, or was lost
			}
			holders++
			for _, address := range append([]string{g.GetMac()}, g.GetAddresses()...) {
				if other := owners[g.GetNetwork()+address]; other != "" {
					t.Fatalf("%s and %s both have %s", other, a.Name(), address)
				}
				owners[g.GetNetwork()+address] = a.Name()
			}
		}
	}
	for p := range view.Ports("", "") {
		holders -= len(p.GetHolders())
		job := view.Job("default", p.GetJob())
		if len(p.GetHolders()) == 0 && !job.KeepsAddresses(job.GroupNamed("g")) {
			t.Fatalf("leaked port %v", p)
		}
		for _, address := range p.GetGrant().IPs() {
			next := view.UnusedAddress("default", p.GetGrant().GetNetwork(), address)
			if view.PortAt("default", p.GetGrant().GetNetwork(), address) != p || view.PortAt("default", p.GetGrant().GetNetwork(), next) != nil ||
				view.PortAt("default", p.GetGrant().GetNetwork(), next.Prev()) == nil {
				t.Fatalf("the indexes disagree about %s", address)
			}
		}
	}
	if holders != 0 {
		t.Fatalf("the allocations hold %d more ports than the table lists", holders)
	}
}

func randomAttachedJob(r *rand.Rand, name string) *berthv1.Job {
	count := 1 + r.Uint32N(4)
	return newJob(name, count, 100, onNetwork("lan"), revised(r.IntN(3)), func(j *berthv1.Job) {
		g := j.Groups[0]
		switch r.IntN(7) {
		case 0:
			parallelStateful(j)
		case 1:
			for _, host := range r.Perm(12)[:count] {
				g.Network.Attachments[0].Addresses = append(g.Network.Attachments[0].Addresses, fmt.Sprint("10.20.0.", 3+host))
			}
		case 2:
			g.Gang = true
		case 3:
			j.Type, g.Count = berthv1.Job_system, nil
		case 4:
			g.Network.Attachments = append(g.Network.Attachments, &berthv1.NetworkAttach{Network: "tiny"})
		}
	})
}

// Jobs compete for small pools while nodes, proposals and leaders fail.
func TestAddressesAreNeverGrantedTwiceOrLeaked(t *testing.T) {
	for seed := range suite.Size(6, 200) {
		synctest.Test(t, func(t *testing.T) {
			r, c, names := rand.New(rand.NewPCG(uint64(seed), 31)), newCluster(t), []string{"j0", "j1", "j2", "j3", "j4"}
			c.addNetworks()
			stop := c.lead()
			defer func() { stop() }()
			for range 80 {
				c.failing(nil)
				switch name, action := names[r.IntN(len(names))], r.IntN(12); {
				case action < 2:
					_, _ = c.run(randomAttachedJob(r, name)) // a purge may delete the job concurrently
				case action < 5:
					c.register(randomAttachedJob(r, name))
				case action < 7 && c.job(name) != nil:
					c.stop(name, action == 5)
				case action == 7:
					c.setNode("a", []berthv1.Node_Status{berthv1.Node_down, berthv1.Node_ready}[r.IntN(2)])
					time.Sleep(time.Duration(r.IntN(2)) * 20 * time.Minute)
				case action == 8:
					stop()
					stop = c.lead()
				case action == 9:
					c.failing(func(*berthv1.LogEntry) error { return errors.New("injected") })
					c.register(randomAttachedJob(r, name))
				case len(c.allocs(name)) > 0:
					c.report(berthv1.Alloc_failed, c.allocs(name)[r.IntN(len(c.allocs(name)))].GetId())
				}
				c.settle(time.Duration(r.IntN(4)) * 20 * time.Millisecond)
				auditAddresses(t, c.store.View())
			}
			var snapshot bytes.Buffer
			view := c.store.View()
			err := view.Write(&snapshot)
			restored, readErr := state.Read(&snapshot)
			if err != nil || readErr != nil {
				t.Fatal(err, readErr)
			}
			auditAddresses(t, restored.View())

			c.failing(nil)
			c.setNode("a", berthv1.Node_ready)
			for job := range c.store.View().Jobs("", "") {
				c.stop(job.GetName(), true)
			}
			c.settle(2 * time.Second)
			c.register(newJob("all", 12, 100, onNetwork("lan")))
			if c.settle(time.Second); c.running("all") != 12 || len(slices.Collect(c.store.View().Ports("", ""))) != 12 {
				t.Fatalf("seed %d: not every address is free again:\n%s", seed, c.ports("all"))
			}
		})
	}
}
