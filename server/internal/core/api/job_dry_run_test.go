package api

import (
	"context"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// countingPlanner reports a job's count as the outcome.
type countingPlanner struct{ *member }

func (countingPlanner) DryRun(_ context.Context, job *berthv1.Job) ([]*berthv1.GroupOutcome, error) {
	return []*berthv1.GroupOutcome{{Group: "g", Wanted: job.GetGroups()[0].GetCount()}}, nil
}

func TestRevertAndScaleHavePlans(t *testing.T) {
	c := newVMCluster(t)
	c.leader.api.planner = countingPlanner{c.leader}
	c.runVMJob("db", 1)
	c.runVMJob("db", 3)
	for index := range uint32(3) {
		c.place("db", index)
	}
	before := c.view().Revision()
	for path, fields := range map[string]string{"revert": `"version": 1`, "scale": `"count": 1`} {
		got := c.rest(c.tokens["shop"], "POST", "/v1/jobs/db/"+path, `{"namespace": "shop", "dry_run": true, `+fields+`}`)
		got.contains(t, 200, "scaling down to 1 moves the disks")
		got.contains(t, 200, `"wanted":1`)
	}
	if c.view().Revision() != before || c.view().JobVersion("shop", "db", 1).GetVersion() != 1 {
		t.Error("a dry run has changed the state")
	}
}
