package sim

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/inspect"
)

func coreJob(name string, priority, count, cores uint32) *berthv1.Job {
	job := jobspec.Canonicalize(&berthv1.Job{Namespace: "lab", Name: name, Priority: priority, Groups: []*berthv1.Group{{
		Name: "g", Count: &count, Tasks: []*berthv1.Task{{Name: "t", Driver: "exec", Resources: &berthv1.Resources{Cores: cores, MemoryMib: 64}}},
	}}})
	job.Version = 1
	return job
}

// clusterOf returns nodes n1, n2, ... with four cores each, and as many of the jobs' instances as fit. change may be nil.
func clusterOf(t *testing.T, nodes int, change func(*inspect.Tx), jobs ...*berthv1.Job) *inspect.View {
	store, fleet := inspect.NewStore(), scheduler.NewFleet()
	store.Update(1, time.Now(), func(tx *inspect.Tx) {
		for i := range nodes {
			node := &berthv1.Node{
				Id: fmt.Sprint("id-n", i+1), Name: fmt.Sprint("n", i+1), Pool: "default", Arch: "amd64", Status: berthv1.Node_ready,
				Drivers:  []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
				Hardware: &berthv1.Hardware{DiskMib: 1 << 20, Cells: []*berthv1.Cell{{MemoryMib: 4096, Cores: []string{"0", "1", "2", "3"}}}},
			}
			if _, err := fleet.UpsertNode(node); err != nil {
				t.Fatal(err)
			}
			tx.PutNode(node)
		}
		for j, job := range jobs {
			group, err := scheduler.Compile(job, job.GetGroups()[0])
			if err != nil {
				t.Fatal(err)
			}
			tx.PutJob(job)
			placed, _ := scheduler.Place(fleet, []*scheduler.Ask{{Group: group, Count: group.Count, Silent: true}})
			if len(placed) < group.Count {
				tx.PutEvaluation(&berthv1.Evaluation{Id: job.GetName(), Namespace: "lab", Job: job.GetName(), Status: berthv1.Evaluation_blocked})
			}
			for i, p := range placed {
				tx.PutAlloc(&berthv1.Alloc{
					Id: fmt.Sprintf("00000000-0000-4000-8000-%06d%06d", j, i), Namespace: "lab", Job: job.GetName(), Group: "g", JobVersion: 1, Index: uint32(i),
					NodeId: p.NodeID, NodeName: p.NodeName, Status: berthv1.Alloc_running, Assignment: p.Assignment,
				})
			}
		}
		if change != nil {
			change(tx)
		}
	})
	return store.View()
}

func serversOn(names ...string) *berthv1.GetRaftResponse {
	raft := &berthv1.GetRaftResponse{}
	for _, name := range names {
		raft.Peers = append(raft.Peers, &berthv1.RaftPeer{Id: name, Name: name, Address: "198.51.100.1:7462", Voter: true, Alive: true})
	}
	return raft
}

// summarize returns the JSON answer in one line, which ends with "!" if the command fails.
func summarize(t *testing.T, w WhatIf, view *inspect.View, raft *berthv1.GetRaftResponse) string {
	t.Helper()
	var out strings.Builder
	ok, err := w.Run(t.Context(), Output{W: &out, JSON: true}, view, raft)
	var got struct {
		Placements []struct{ Job, For, Node string }
		Unplaced   []struct {
			Job, For string
			Count    int
		}
		Impacts []struct{ Summary string }
	}
	if err = cmp.Or(err, json.Unmarshal([]byte(out.String()), &got)); err != nil {
		t.Fatal(err)
	}
	var parts []string
	for _, p := range got.Placements {
		parts = append(parts, fmt.Sprintf("%s %s on %s", p.For, p.Job, p.Node))
	}
	for _, u := range got.Unplaced {
		parts = append(parts, fmt.Sprintf("%s: %d of %s not placed", u.For, u.Count, u.Job))
	}
	for _, impact := range got.Impacts {
		parts = append(parts, impact.Summary)
	}
	return strings.Join(parts, "; ") + map[bool]string{false: "!"}[ok]
}

func TestWhatIf(t *testing.T) {
	quota := func(milli uint64) func(*inspect.Tx) {
		return func(tx *inspect.Tx) {
			tx.PutNamespace(&berthv1.Namespace{Name: "lab", Quota: &berthv1.Quota{CpuMilli: milli}})
		}
	}
	borrowing := func(tx *inspect.Tx) {
		tx.PutNamespace(&berthv1.Namespace{Name: "lab", Quota: &berthv1.Quota{CpuMilli: 2000}, Borrow: true})
		tx.PutNamespace(&berthv1.Namespace{Name: "lender", Quota: &berthv1.Quota{CpuMilli: 4000}})
	}
	reserved := func(tx *inspect.Tx) {
		tx.PutReservation(&berthv1.Reservation{Name: "r", NodeIds: []string{"id-n1", "id-n2"}, Jobs: []string{"lab/mine"}})
	}
	failed := coreJob("failed", 50, 3, 4)
	failed.Type, failed.Status = berthv1.Job_batch, berthv1.Job_dead
	for name, tc := range map[string]struct {
		running *berthv1.Job
		change  func(*inspect.Tx)
		w       WhatIf
		want    string
	}{
		"no change":                  {running: coreJob("a", 50, 2, 2)},
		"a job fits":                 {running: coreJob("a", 50, 1, 2), w: WhatIf{Job: coreJob("b", 50, 1, 4)}, want: "job b on n1"},
		"a job does not fit":         {running: coreJob("a", 50, 2, 4), w: WhatIf{Job: coreJob("b", 50, 1, 4)}, want: "job: 1 of b not placed!"},
		"a job preempts":             {running: coreJob("a", 50, 2, 4), w: WhatIf{Job: coreJob("b", 90, 1, 4)}, want: "job b on n2; preempted: 1 of a not placed!"},
		"a new version":              {running: coreJob("a", 50, 2, 4), w: WhatIf{Job: coreJob("a", 50, 1, 3)}, want: "job a on n2"},
		"a new node":                 {running: coreJob("a", 50, 3, 4), w: WhatIf{Add: 1, Like: "n1"}, want: "waiting a on n1-new1"},
		"an instance stays pending":  {running: coreJob("a", 50, 3, 4), want: "waiting: 1 of a not placed!"},
		"a failed job does not wait": {running: coreJob("a", 50, 1, 1), change: func(tx *inspect.Tx) { tx.PutJob(failed) }},
		"a drain":                    {running: coreJob("a", 50, 1, 3), w: WhatIf{Drain: []string{"n2"}}, want: "displaced a on n1"},
		"a removal":                  {running: coreJob("a", 50, 1, 3), w: WhatIf{Remove: []string{"id-n2"}}, want: "displaced a on n1"},
		"a drain without capacity":   {running: coreJob("a", 50, 2, 3), w: WhatIf{Drain: []string{"n2"}}, want: "displaced: 1 of a not placed!"},
		"a replacement":              {running: coreJob("a", 50, 2, 3), w: WhatIf{Remove: []string{"n2"}, Add: 1, Like: "n1"}, want: "displaced a on n1-new1"},
		"within the quota":           {running: coreJob("a", 50, 1, 3), change: quota(5000), w: WhatIf{Job: coreJob("b", 50, 1, 2)}, want: "job b on n1"},
		"over the quota":             {running: coreJob("a", 50, 1, 3), change: quota(4000), w: WhatIf{Job: coreJob("b", 50, 1, 2)}, want: "job: 1 of b not placed!"},
		"a borrowed quota":           {running: coreJob("a", 50, 1, 2), change: borrowing, w: WhatIf{Job: coreJob("b", 50, 1, 3)}, want: "job b on n1"},
		"reserved nodes":             {running: coreJob("a", 50, 1, 2), change: reserved, w: WhatIf{Job: coreJob("b", 50, 1, 2)}, want: "job: 1 of b not placed!"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := summarize(t, tc.w, clusterOf(t, 2, tc.change, tc.running), serversOn("s1")); got != tc.want {
				t.Errorf("got  %s\nwant %s", got, tc.want)
			}
		})
	}
}

func TestWhatIfFailsWithoutTheQuorum(t *testing.T) {
	three := serversOn("n1", "n2", "n3")
	for _, tc := range []struct {
		w    WhatIf
		raft *berthv1.GetRaftResponse
		want string
	}{
		{WhatIf{Remove: []string{"n1"}}, three, "the servers keep their quorum"},
		{WhatIf{Remove: []string{"n1", "n2"}}, three, "the servers lose their quorum!"},
		{WhatIf{Drain: []string{"n1", "n2"}}, three, ""},
		{WhatIf{Remove: []string{"n1"}}, serversOn("n1"), "the servers lose their quorum!"},
		{WhatIf{Remove: []string{"n1"}}, serversOn("n1", "n2"), "the servers lose their quorum unless one leaves it first"},
		{WhatIf{Remove: []string{"n1"}}, nil, "the servers may lose their quorum"},
	} {
		if got := summarize(t, tc.w, clusterOf(t, 3, nil), tc.raft); got != tc.want {
			t.Errorf("%+v: got %q, want %q", tc.w, got, tc.want)
		}
	}
}

func TestWhatIfPreemptsOnlyWhereLimitsAllowIt(t *testing.T) {
	project, defaults := securitykind.Limits.Ref("", "lab"), securitykind.DefaultLimits.Ref("", "default")
	for name, test := range map[string]struct {
		forbids          *berthv1.ResourceRef
		tenant, preempts bool
	}{
		"no limits":                        {preempts: true},
		"the project's limits":             {forbids: project},
		"a tenant's job under defaults":    {forbids: defaults, tenant: true},
		"an operator's job under defaults": {forbids: defaults, preempts: true},
	} {
		t.Run(name, func(t *testing.T) {
			w, stored := WhatIf{Job: coreJob("high", 90, 1, 4)}, coreJob("high", 90, 0, 4)
			view := clusterOf(t, 1, func(tx *inspect.Tx) {
				if ref := test.forbids; ref != nil {
					tx.PutResource(&berthv1.Resource{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(),
						Spec: resource.Encode(&berthv1.Limits{Preempt: new(false)})})
				}
				stored.ByTenant = test.tenant
				tx.PutJob(stored)
			}, coreJob("low", 10, 1, 4))
			if got := summarize(t, w, view, nil); !strings.HasSuffix(got, "!") || strings.Contains(got, "preempted: 1 of low") != test.preempts {
				t.Errorf("got %q; want preemption: %t", got, test.preempts)
			}
		})
	}
}

func TestWhatIfDrawsTheResult(t *testing.T) {
	var out strings.Builder
	w := WhatIf{Add: 2, Like: "n1", Remove: []string{"n2"}, Job: coreJob("fresh", 50, 1, 4), SVG: "-"}
	if _, err := w.Run(t.Context(), Output{W: &out}, clusterOf(t, 2, nil, coreJob("a", 50, 2, 2)), nil); err != nil {
		t.Fatal(err)
	}
	if svg := out.String(); !strings.Contains(svg, "n1-new2") || !strings.Contains(svg, "fresh.g[0]") || strings.Contains(svg, "before ") {
		t.Errorf("got %s", svg)
	}
}

func TestWhatIfNamesTheInvalidFlag(t *testing.T) {
	for want, w := range map[string]WhatIf{
		"-add-nodes": {Add: -1, Like: "n1"}, "-like": {Like: "n1"}, "-remove-nodes": {Remove: []string{"nobody"}}, "-drain": {Drain: []string{"id-"}},
	} {
		if _, err := w.Run(t.Context(), Output{}, clusterOf(t, 2, nil), nil); err == nil || problem.From(err).Field != want {
			t.Errorf("%s: %v", want, err)
		}
	}
}
