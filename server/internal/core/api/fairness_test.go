package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc/fair"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestFloodIsRefusedForItsTenantOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		c.addTenants()
		c.follower.api.fair = newFairLimiter(0.01)
		c.update(func(tx *state.Tx) {
			tx.PutJob(&berthv1.Job{Namespace: "rival", Name: "large", Version: 1, Meta: map[string]string{"a": strings.Repeat("x", 600<<10)}})
		})
		const large = "/v1/jobs/large?namespace=rival"
		c.rest(c.token("developer:rival"), "GET", large, "").want(t, 200)

		refusal := c.rest(c.token("viewer:rival"), "GET", "/v1/jobs?namespace=rival", "")
		refusal.contains(t, 429, "namespace rival is using more than its share")
		if refusal.header.Get("Retry-After") == "" {
			t.Error("the refusal has no Retry-After")
		}
		began := time.Now()
		c.rest(c.token("developer:shop"), "GET", "/v1/jobs?namespace=shop", "").want(t, 200)
		c.rest(c.token("viewer"), "GET", "/v1/jobs?namespace=rival", "").want(t, 200)
		admin := c.token("admin")
		for range 3 {
			c.rest(admin, "GET", large, "").want(t, 200)
		}
		if waited := time.Since(began); waited != 0 {
			t.Errorf("other callers waited %v", waited)
		}
		time.Sleep(5 * time.Second)
		c.rest(c.token("developer:rival"), "GET", "/v1/jobs?namespace=rival", "").want(t, 200)
	})
}

func TestDeniedCallsUseTheShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		c.follower.api.fair = newFairLimiter(0.00001)
		viewer := c.token("viewer:shop")
		c.rest(viewer, "GET", "/v1/users", "").want(t, 403)
		c.rest(viewer, "GET", "/v1/users", "").want(t, 429)
	})
}

func TestInvitedUsersUseTheirProjectsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		c.follower.api.fair = newFairLimiter(0.00001)
		c.update(func(tx *state.Tx) {
			for name, project := range map[string]string{"ann": "rival/1", "bob": "rival/1", "eve": ""} {
				tx.PutUser(&berthv1.UserRecord{User: &berthv1.User{Id: name, Name: name, InvitingProject: project}})
			}
		})
		ann, bob, eve := c.loginOf("ann"), c.loginOf("bob"), c.loginOf("eve")
		c.rest(ann, "GET", "/v1/users", "").want(t, 403)
		c.rest(bob, "GET", "/v1/users", "").contains(t, 429, "namespace rival")
		c.rest(eve, "GET", "/v1/users", "").want(t, 403)
	})
}

func TestOpenStreamsCountAgainstTheTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		c.addTenants()
		for range fair.MaxOpen - 1 {
			_, err := c.follower.api.fair.Admit(t.Context(), "namespace rival")
			noError(t, err)
		}
		status, rival := berthv1.NewStatusServiceClient(c.connect(c.follower, c.asUser)), c.token("developer:rival")
		ctx, cancel := context.WithCancel(withToken(t.Context(), rival))
		defer cancel()
		_, err := status.StreamEvents(ctx, &berthv1.StreamEventsRequest{Namespace: "rival"})
		noError(t, err)
		time.Sleep(5 * time.Second)
		second, err := status.StreamEvents(ctx, &berthv1.StreamEventsRequest{Namespace: "rival"})
		noError(t, err)
		_, err = second.Recv()
		wantRefusal(t, problem.From(err), problem.Exhausted, "too many requests, watches and streams open")
		cancel()
		synctest.Wait()
		c.rest(rival, "GET", "/v1/jobs?namespace=rival", "").want(t, 200)
	})
}

// BenchmarkOverload compares the p99 latency of one tenant's reads on an idle server with that while
// another tenant offers ten times the rate at which the server can list that tenant's 1,000 jobs. The
// clients share the server's process and CPUs.
func BenchmarkOverload(b *testing.B) {
	c := newSecuredCluster(b)
	c.addTenants()
	template := c.members[0].store.View().Job("rival", "rival")
	c.update(func(tx *state.Tx) {
		for i := range 1000 {
			job := proto.CloneOf(template)
			job.Name = fmt.Sprint("job-", i)
			tx.PutJob(job)
		}
	})
	lister := func(policy, namespace string) func() error {
		jobs, ctx := berthv1.NewJobServiceClient(c.connect(c.members[0], c.asUser)), withToken(b.Context(), c.token(policy))
		return func() error {
			_, err := jobs.ListJobs(ctx, &berthv1.ListJobsRequest{Namespace: namespace})
			return err
		}
	}
	operator, flood, other := lister("admin", "rival"), lister("developer:rival", "rival"), lister("developer:shop", "shop")
	p99 := func() float64 {
		took := make([]time.Duration, 2000)
		for i := range took {
			time.Sleep(5 * time.Millisecond)
			began := time.Now()
			noError(b, other())
			took[i] = time.Since(began)
		}
		slices.Sort(took)
		return float64(took[len(took)*99/100].Microseconds())
	}
	for b.Loop() {
		var calls sync.WaitGroup
		var capacity, offered, refused atomic.Int64
		for end, i := time.Now().Add(time.Second), 0; i < 16; i++ {
			calls.Go(func() {
				for time.Now().Before(end) && operator() == nil {
					capacity.Add(1)
				}
			})
		}
		calls.Wait()
		idle := p99()

		ctx, stop := context.WithCancel(b.Context())
		began := time.Now()
		calls.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
				for due := int64(time.Since(began).Seconds() * 10 * float64(capacity.Load())); offered.Load() < due; offered.Add(1) {
					calls.Go(func() {
						if isRateLimited(flood()) {
							refused.Add(1)
						}
					})
				}
			}
		})
		time.Sleep(3 * time.Second) // the flood uses up its burst
		loaded := p99()
		stop()
		calls.Wait()
		b.ReportMetric(float64(capacity.Load()), "capacity/s")
		b.ReportMetric(100*float64(refused.Load())/float64(offered.Load()), "refused-%")
		b.ReportMetric(idle, "idle-p99-µs")
		b.ReportMetric(loaded/idle, "x-idle")
	}
}
