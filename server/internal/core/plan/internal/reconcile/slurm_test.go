package reconcile

import (
	"fmt"
	"iter"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func fromText[M proto.Message](t *testing.T, text string, m M) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

// slurmAllocs parses allocations of version 1 that one entry has placed on the node n1.
func slurmAllocs(t *testing.T, texts ...string) (list []*berthv1.Alloc) {
	for i, text := range texts {
		list = append(list, fromText(t, fmt.Sprintf(`id: "a%d" job_version: 1 create_revision: 1 node_id: "n1" %s`, i, text), &berthv1.Alloc{}))
	}
	return list
}

// askedAndStatus reconciles a job, and returns the asked indexes and the job's status.
func askedAndStatus(w *world, job *berthv1.Job) string {
	w.jobs[job.GetVersion()], w.in.Job = job, job
	w.nodes["n1"] = &berthv1.Node{Id: "n1", Status: berthv1.Node_ready}
	result := Reconcile(w.in)
	var indexes []uint32
	for _, ask := range result.Asks {
		for i := range uint32(ask.Count) {
			indexes = append(indexes, ask.Index+i)
		}
	}
	return fmt.Sprintf("%v %s", indexes, result.Status.Status)
}

func TestNoRequeue(t *testing.T) {
	const (
		one     = `groups {name: "batch" count: 1}`
		gang    = `gang: true result_group: "batch" groups {name: "batch" count: 1} groups {name: "node" count: 1}`
		evicted = `group: "batch" desired: evict status: complete`
	)
	for _, c := range []struct {
		groups        string
		allocs        []string
		without, with string
	}{
		{one, []string{evicted}, "[0] running", "[] dead"},
		{one, []string{`group: "batch" desired: evict status: running`}, "[] running", "[] running"},
		{one, []string{`group: "batch" desired: stop status: lost`}, "[0] running", "[] dead"},
		{`groups {name: "batch" count: 2}`, []string{evicted}, "[0 1] running", "[1] running"},
		{gang, []string{evicted + ` attempt: 1`, `group: "node" desired: evict status: complete attempt: 1`}, "[0 0] running", "[] dead"},
	} {
		for noRequeue, want := range map[bool]string{false: c.without, true: c.with} {
			w := newWorld(t)
			w.allocs = slurmAllocs(t, c.allocs...)
			job := fromText(t, fmt.Sprintf(`version: 1 type: batch status: running slurm {options {no_requeue: %t}} %s`, noRequeue, c.groups), &berthv1.Job{})
			if got := askedAndStatus(w, job); got != want {
				t.Errorf("%s, %q, no_requeue %t: got %s, want %s", c.groups, c.allocs, noRequeue, got, want)
			}
		}
	}
}

func TestNoRequeueJobCanBeStartedAgain(t *testing.T) {
	const spec = `type: batch slurm {options {no_requeue: true}} groups {name: "batch" count: 1} `
	w := newWorld(t)
	w.allocs = slurmAllocs(t, `group: "batch" desired: evict status: complete`)
	w.jobs[1] = fromText(t, spec+`version: 1 status: dead status_reason: "failed"`, &berthv1.Job{})
	if got := askedAndStatus(w, fromText(t, spec+`version: 2 status: pending`, &berthv1.Job{})); got != "[0] pending" {
		t.Errorf("got %s", got)
	}
}

func TestAfterCorr(t *testing.T) {
	job := fromText(t, `version: 1 type: batch status: pending groups {name: "batch" count: 3} depends_on {job: "slurm-1" condition: "completion"}
		slurm {options {array: [2, 3, 9] dependencies {id: 1 condition: "corresponding"}}}`, &berthv1.Job{})
	for _, c := range []struct {
		status string
		allocs []string
		want   string
	}{
		{`status: running`, []string{`index: 0 status: complete`, `index: 1 status: running`}, "[] pending"},
		{`status: running`, []string{`index: 1 status: failed`, `index: 2 status: complete`}, "[1] pending"},
		{`status: running`, []string{`index: 1 status: complete desired: evict`}, "[] pending"},
		{`status: dead status_reason: "failed"`, []string{`index: 1 status: complete`, `index: 2 status: failed`}, "[0] pending"},
		{`status: dead stopped: true`, nil, "[] dead"},
		{fmt.Sprintf(`status: dead status_reason: %q`, berthv1.JobStatusComplete), nil, "[0 1 2] pending"},
	} {
		w := newWorld(t)
		w.in.OtherJob = func(string) *berthv1.Job {
			return fromText(t, `type: batch slurm {options {array: [1, 2, 3]}} `+c.status, &berthv1.Job{})
		}
		w.in.OtherAllocs = func(string) iter.Seq[*berthv1.Alloc] { return slices.Values(slurmAllocs(t, c.allocs...)) }
		if got := askedAndStatus(w, job); got != c.want {
			t.Errorf("%s, %q: got %s, want %s", c.status, c.allocs, got, c.want)
		}
	}
}
