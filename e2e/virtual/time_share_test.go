package virtual

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *cluster) setTimeShare(name string, spec *berthv1.TimeShare) error {
	_, err := berthv1.NewResourceServiceClient(c.user[c.leader().name]).SetResource(c.t.Context(),
		&berthv1.SetResourceRequest{Kind: workloadkind.TimeShare.Name, Name: name, Spec: resource.Encode(spec)})
	return err
}

// wantTurn waits, and checks the active side of the time share "office". reason is "" if it must be ready.
func (c *cluster) wantTurn(after time.Duration, side, reason string) {
	c.t.Helper()
	time.Sleep(after)
	r, err := berthv1.NewResourceServiceClient(c.user[c.leader().name]).GetResource(c.t.Context(), &berthv1.GetResourceRequest{Kind: workloadkind.TimeShare.Name, Name: "office"})
	if err != nil || workloadkind.TimeShareStatus(r).GetActive() != side || r.Ready() != (reason == "") || !strings.Contains(r.GetStatus().GetReason(), reason) {
		c.t.Fatalf("want the turn of %s (%s): %v, %v\n%s", side, reason, r.GetStatus(), err, c.describe())
	}
}

func switchTimeShare(ctx context.Context, conn grpc.ClientConnInterface, q *berthv1.SwitchTimeShareRequest) (*berthv1.SwitchTimeShareResponse, error) {
	return berthv1.NewTimeShareServiceClient(conn).SwitchTimeShare(ctx, q)
}

// large returns a service that needs most of a node's CPU.
func large(name, release string) *berthv1.Job {
	j := service(name, 1)
	j.Groups[0].Tasks[0].Resources.CpuMilli, j.Groups[0].Tasks[0].Env = 2500, map[string]string{"RELEASE": release}
	return j
}

func TestTimeShareLifecycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		defer c.close()
		c.register(large("shop", "a"))
		c.register(large("indexer", "a"))
		time.Sleep(5 * time.Second)
		spec := &berthv1.TimeShare{Sides: []*berthv1.TimeShareSide{ // the bubble's clock starts at midnight
			{Name: "day", Jobs: []string{"shop"}, Schedules: []*berthv1.TimeSharePeriod{{Cron: "*/4 * * * *", Duration: durationpb.New(2 * time.Minute)}}},
			{Name: "night", Jobs: []string{"indexer/g"}},
		}}
		if err := c.setTimeShare("office", spec); err != nil {
			t.Fatal(err)
		}
		until := func(d time.Duration) time.Duration { return time.Until(time.Now().Truncate(24 * time.Hour).Add(d)) }
		c.wantTurn(until(119*time.Second), "day", "")
		c.wantTurn(2*time.Second, "night", "")

		// A command's hold outlasts the leader and a new version of a job.
		reply, err := call(c, switchTimeShare, &berthv1.SwitchTimeShareRequest{Name: "office", Side: "day", Hold: durationpb.New(time.Hour)})
		if err != nil || !reply.GetInService() {
			t.Fatalf("the switch returned %v, %v", reply, err)
		}
		c.leader().crash()
		c.register(large("indexer", "b"))
		c.wantTurn(until(3*time.Minute+30*time.Second), "day", "")
		if job := c.newest("indexer"); job.GetVersion() != 2 || c.newest("shop").GetVersion() != 1 || job.GetGroups()[0].GetCount() != 1 {
			t.Fatalf("the turns changed the spec: %v", job)
		}

		protected := large("shop", "a")
		protected.Protected = true
		_, err = registerJob(t.Context(), c.user[c.leader().name], &berthv1.RegisterJobRequest{Job: protected})
		if err == nil || !strings.Contains(err.Error(), `could no longer take part in time share "office"`) {
			t.Errorf("protecting a member: %v", err)
		}
		if err := c.setTimeShare("second", spec); err == nil || !strings.Contains(err.Error(), "already takes part") {
			t.Errorf("a second time share of the same jobs: %v", err)
		}

		// A namesake of a deleted job inherits nothing.
		if _, err := call(c, stopJob, &berthv1.StopJobRequest{Job: "shop", Purge: true}); err != nil {
			t.Fatal(err)
		}
		c.wantTurn(2*time.Minute, "night", `"shop" does not exist`)
		c.register(service("shop", 1))
		c.wantTurn(5*time.Second, "night", "the new job of that name does not take part")

		// A side leaves with its entry, and all leave with the time share.
		c.register(service("other", 1))
		spec.Sides[0].Jobs, spec.Sides[0].Schedules = []string{"other"}, nil
		if err := c.setTimeShare("office", spec); err != nil {
			t.Fatal(err)
		}
		c.wantTurn(5*time.Second, "night", "")
		if _, err := berthv1.NewResourceServiceClient(c.user[c.leader().name]).DeleteResource(t.Context(),
			&berthv1.DeleteResourceRequest{Kind: workloadkind.TimeShare.Name, Name: "office"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		for _, name := range []string{"shop", "indexer", "other"} {
			if m := c.newest(name).GetGroups()[0].GetTimeShare(); m != nil {
				t.Errorf("%s still has the turn %v", name, m)
			}
		}
	})
}
