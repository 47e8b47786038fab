package runner

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// wantPanicked checks that a1 has failed visibly and runs nothing, and that the agent still works.
func (n *node) wantPanicked() {
	n.t.Helper()
	time.Sleep(time.Minute)
	if u := n.want("a1", berthv1.Alloc_failed); !strings.Contains(u.GetStatusReason(), "internal error") {
		n.t.Errorf("reason: %q", u.GetStatusReason())
	}
	if running := n.host.Running(); running != 0 {
		n.t.Errorf("%d tasks still run", running)
	}
}

func TestPanicInAStepFailsTheAllocation(t *testing.T) {
	for name, points := range map[string][]string{
		"prepare":             {"prepare"},
		"start":               {"start"},
		"after the start":     {"started"},
		"wait":                {"wait"},
		"wait and stop":       {"wait", "stop"},
		"prepare and cleanup": {"prepare", "remove"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				var fixed atomic.Bool
				n.fault = func(point string) error {
					for _, p := range points {
						if p == point && !fixed.Load() {
							panic("a defect")
						}
					}
					return nil
				}
				n.start()
				defer n.end()
				job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": {}})
				n.assign(complete(5, job, allocOf(job, "a1")))
				n.wantPanicked()

				fixed.Store(true)
				n.assign(&berthv1.Assignments{AppliesTo: 5, ResultsIn: 6, Allocs: []*berthv1.Alloc{allocOf(job, "a2")}})
				n.want("a2", berthv1.Alloc_running)
			})
		})
	}
}

func TestPanicInAGoroutineFailsTheAllocation(t *testing.T) {
	for name, inject := range map[string]func(*node){
		"observer": func(n *node) {
			n.driver.observe = func(context.Context, func(drivers.Condition)) error { panic("a defect") }
		},
		"probe": func(n *node) {
			n.m.cfg.Prober = func(*berthv1.Check, health.Target) health.Prober {
				return probeFunc(func(context.Context) health.Outcome { panic("a defect") })
			}
		},
		"under the allocation's lock": func(n *node) {
			n.m.cfg.Prober = func(*berthv1.Check, health.Target) health.Prober { panic("a defect") }
		},
		"timer": func(n *node) {
			n.fault = func(point string) error {
				if point == "before save health" {
					panic("a defect")
				}
				return nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.load()
				inject(n)
				n.run()
				defer n.end()
				job := webJob()
				n.assign(complete(5, job, webAlloc(job, "a1")))
				n.wantPanicked()
			})
		})
	}
}
