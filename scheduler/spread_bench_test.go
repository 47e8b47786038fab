package scheduler

import (
	"fmt"
	"runtime"
	"testing"
	"time"
)

// placementRules lists the ways to keep instances apart or together, as job options.
var placementRules = []struct {
	name string
	more options
}{
	{"none", nil},
	{"service", options{"type": {"service"}}},
	{"rack", options{"spread": {"node.rack"}}},
	{"zone", options{"spread": {"node.zone"}}},
	{"percent", options{"spread": {"node.zone,z0:70,z1:20"}}},
	{"node", options{"spread": {"node.id"}}},
	{"zone+node", options{"spread": {"node.zone", "node.id"}}},
	{"rack+service", options{"spread": {"node.rack"}, "type": {"service"}}},
	{"rack+affinity", options{"spread": {"node.rack"}, "affinity": {"node.zone,=,z1,50"}}},
	{"distinct-hosts", options{"distinct": {""}}},
	{"distinct-node", options{"distinct": {"node.id"}}},
	{"distinct-rack", options{"distinct": {"node.rack,100"}}},
	{"same-zone", options{"constraint": {"node.zone,same_property"}}},
	{"same-rack", options{"constraint": {"node.rack,same_property"}}},
}

// Each op places and releases one instance of a job that already has many, as when a job scales or
// replaces an instance.
func BenchmarkOneMore(b *testing.B) {
	for _, form := range placementRules {
		for _, running := range []int{0, 100, 5000} {
			if running > 100 && (form.name == "same-rack" || form.name == "distinct-hosts" || form.name == "distinct-node") {
				continue // that many do not fit
			}
			b.Run(fmt.Sprintf("%s/running=%d", form.name, running), func(b *testing.B) {
				runtime.LockOSThread()
				l := newLoad(b, 10_000, 0.6, benchGroups(b, 19, 0, nil))
				others := len(l.live)
				o := options{"type": {"batch"}, "cpu": {"250"}, "mem": {"128"}, "count": {fmt.Sprint(max(running, 1))}}
				for k, v := range form.more {
					o[k] = v
				}
				g := askOf(b, jobOf(b, "grown", o), o).Group
				if got := l.place(g, running); got < running {
					b.Fatalf("%d of %d placed", got, running)
				}
				spent := time.Duration(0)
				b.ReportAllocs()
				b.ResetTimer()
				for range b.N {
					start := cpuTime()
					got := l.place(g, 1)
					spent += cpuTime() - start
					if got == 1 {
						k := others + l.rng.IntN(len(l.live)-others)
						last := len(l.live) - 1
						l.live[k], l.live[last] = l.live[last], l.live[k]
						h := &l.live[last]
						l.f.Release(h.g, h.slot, &h.grant)
						l.live = l.live[:last]
					}
				}
				b.ReportMetric(float64(spent)/float64(b.N), "place-cpu-ns/op")
			})
		}
	}
}

// Each op places an instance of one of 100 services, which take turns in batches of 64, as when
// many large jobs arrive together. Each service has one instance per node, and every node fits all
// services.
func BenchmarkSideBySide(b *testing.B) {
	const services, slice = 100, 64
	for _, each := range []int{1_000, 3_000} {
		b.Run(fmt.Sprint("instances=", each), func(b *testing.B) {
			runtime.LockOSThread()
			spent, n := time.Duration(0), 0
			var entries uint64
			for n < b.N {
				l := newLoad(b, 10_000, 0.0001, benchGroups(b, 1, 0, nil))
				var groups []*Group
				for i := range services {
					o := options{"type": {"service"}, "cpu": {"10"}, "mem": {"16"}, "count": {fmt.Sprint(each)}}
					groups = append(groups, askOf(b, jobOf(b, fmt.Sprint("s", i), o), o).Group)
				}
				before := l.indexStats().Entries
				for range each / slice {
					for _, g := range groups {
						start := cpuTime()
						n += l.place(g, slice)
						spent += cpuTime() - start
					}
				}
				entries += l.indexStats().Entries - before
			}
			b.ReportMetric(float64(spent)/float64(n), "place-cpu-ns/op")
			b.ReportMetric(float64(entries)/float64(n), "entries/op")
		})
	}
}
