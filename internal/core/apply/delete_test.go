package apply_test

import (
	"testing"

	"github.com/berthd/berth/internal/core/apply"
)

func TestPlanWaitsForDeletedResource(t *testing.T) {
	c, ctx := newCluster(t), t.Context()
	text := balancer("www")
	c.OnWait = func(*apply.Object) {}
	c.apply(text)
	for range 5 { // the cleanup takes several Raft entries, but can still finish before the plan
		changes := c.read(text)
		c.must(c.Deleter().Delete(ctx, &apply.Object{ID: changes[0].ID}))
		plan, err := c.Plan(ctx, changes)
		c.must(err)
		if written := c.write(plan); len(written) != 1 {
			t.Fatalf("wrote %v, want the load balancer", written)
		}
	}
}
