package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/inspect"
)

func oneCoreJob(name string, priority uint32) *berthv1.Job {
	return &berthv1.Job{Namespace: "lab", Name: name, Version: 1, Priority: priority, Groups: []*berthv1.Group{{
		Name: "g", Count: new(uint32(1)), Tasks: []*berthv1.Task{{Name: "t", Driver: "exec", Resources: &berthv1.Resources{CpuMilli: 1000, MemoryMib: 64}}},
	}}}
}

// fillOneNode adds a node whose only core is used by the job "low".
func fillOneNode(t *testing.T, tx *inspect.Tx) {
	node := &berthv1.Node{Id: "n1", Name: "n1", Status: berthv1.Node_ready, Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
		Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{MemoryMib: 1024, Cores: []string{"0"}}}}}
	low, fleet := oneCoreJob("low", 10), scheduler.NewFleet()
	if _, err := fleet.UpsertNode(node); err != nil {
		t.Fatal(err)
	}
	group, err := scheduler.Compile(low, low.GetGroups()[0])
	if err != nil {
		t.Fatal(err)
	}
	placed, _ := scheduler.Place(fleet, []*scheduler.Ask{{Group: group, Count: 1}})
	tx.PutNode(node)
	tx.PutJob(low)
	tx.PutAlloc(&berthv1.Alloc{Id: "00000000-0000-4000-8000-000000000001", Namespace: "lab", Job: "low", Group: "g", JobVersion: 1,
		NodeId: "n1", Status: berthv1.Alloc_running, Assignment: placed[0].Assignment})
}

func TestWhatIfPreemptsOnlyWhereLimitsAllowIt(t *testing.T) {
	project, defaults := securitykind.Limits.Ref("", "lab"), securitykind.DefaultLimits.Ref("", "default")
	for name, test := range map[string]struct {
		forbids                   *berthv1.ResourceRef
		waiting, tenant, preempts bool
	}{
		"no limits":                        {preempts: true},
		"a job from a file":                {forbids: project},
		"a waiting job":                    {forbids: project, waiting: true},
		"a tenant's job under defaults":    {forbids: defaults, waiting: true, tenant: true},
		"an operator's job under defaults": {forbids: defaults, waiting: true, preempts: true},
	} {
		t.Run(name, func(t *testing.T) {
			store, w, high := inspect.NewStore(), WhatIf{PrintExplanation: func(*berthv1.Explanation) {}}, oneCoreJob("high", 90)
			store.Update(1, time.Now(), func(tx *inspect.Tx) {
				fillOneNode(t, tx)
				if ref := test.forbids; ref != nil {
					tx.PutResource(&berthv1.Resource{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(),
						Spec: resource.Encode(&berthv1.Limits{Preempt: new(false)})})
				}
				if high.ByTenant = test.tenant; test.waiting {
					tx.PutJob(high)
				} else {
					w.Job = high
				}
			})
			var out strings.Builder
			placed, err := w.Run(Output{W: &out}, store.View(), time.Now())
			if err != nil || placed || strings.Contains(out.String(), "by preempting") != test.preempts {
				t.Errorf("placed: %t, %v; want preemption: %t\n%s", placed, err, test.preempts, out.String())
			}
		})
	}
}
