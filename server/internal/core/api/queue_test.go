package api

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
)

// Queue reports three jobs of the namespaces that the access tests use.
func (m *member) Queue(context.Context) (*berthv1.Queue, error) {
	q := &berthv1.Queue{Shares: []*berthv1.NamespaceShare{{Namespace: "shop"}, {Namespace: "rival"}}}
	for i, namespace := range []string{"rival", "shop", "shop"} {
		q.Jobs = append(q.Jobs, &berthv1.QueuedJob{Position: uint32(i + 1), Namespace: namespace, Job: namespace})
	}
	return q, nil
}

func TestGetQueue(t *testing.T) {
	m := newCluster(t, 1).members[0]
	for query, want := range map[string]string{
		"":                        "[] of 0, 0 shares",
		"?namespace=*":            "[1 2 3] of 3, 2 shares",
		"?namespace=shop":         "[2 3] of 2, 1 shares",
		"?namespace=*&job=rival":  "[1] of 1, 2 shares",
		"?job=rival":              "[] of 0, 0 shares",
		"?namespace=shop&limit=1": "[2] of 2, 1 shares",
	} {
		q := m.call(t, "GET", "/v1/queue"+query, "").want(t, 200)
		var positions []any
		for _, j := range q["jobs"].([]any) {
			positions = append(positions, j.(map[string]any)["position"])
		}
		if got := fmt.Sprintf("%v of %v, %d shares", positions, q["total"], len(q["shares"].([]any))); got != want {
			t.Errorf("%q: %s, want %s", query, got, want)
		}
	}
	m.call(t, "GET", "/v1/queue?limit=10001", "").problem(t, 400)
}

func TestFailedJobIsRegisteredAgain(t *testing.T) {
	m := newCluster(t, 1).members[0]
	spec := strings.Replace(jobJSON("sum", 1), `"name"`, `"type":"batch","name"`, 1)
	m.call(t, "POST", "/v1/jobs", spec).want(t, 200)
	for _, reason := range []string{berthv1.JobStatusComplete, "1 instance failed for good"} { // as the first release stored it
		_, err := m.Propose(t.Context(), fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Jobs: []*berthv1.JobStatusChange{{Namespace: "default", Job: "sum", Status: berthv1.Job_dead, Reason: reason}}}}
		}))
		if err != nil {
			t.Fatal(err)
		}
		failed := reason != berthv1.JobStatusComplete
		if listed := m.call(t, "GET", "/v1/jobs", "").want(t, 200)["jobs"].([]any)[0].(map[string]any); listed["failed"] != failed || listed["status"] != "dead" {
			t.Errorf("%s: listed as %v", reason, listed)
		}
		if again := m.call(t, "POST", "/v1/jobs", spec).want(t, 200); again["unchanged"] == failed {
			t.Errorf("%s: submitted again: %v", reason, again)
		}
	}
}
