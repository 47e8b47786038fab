package plan

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/workload/recurring"
)

func (c *cluster) reserveRecurring(name string, schedule *berthv1.ReservationSchedule, nodes ...string) {
	c.t.Helper()
	r := &berthv1.Reservation{Name: name, Namespaces: []string{"default"}, Schedule: schedule}
	for _, n := range nodes {
		r.NodeIds = append(r.NodeIds, nodeID(n))
	}
	if _, err := recurring.Prepare(r, time.Now()); err != nil {
		c.t.Fatal(err)
	}
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ReservationSet{ReservationSet: r}})
}

// leadRecurring is like lead, and also renews the periods of reservations.
func (c *cluster) leadRecurring() (stop func()) {
	stopLoop := c.lead()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		recurring.Controller(controllers.Leader{Store: c.store, Propose: c.Propose, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
	})
	return func() { cancel(); wg.Wait(); stopLoop() }
}

// Each kind of job alternates with a service on the same nodes, across leader changes and more periods
// than are stored. Being stopped uses no retry and fails no deployment.
func TestRecurringReservationsShareNodes(t *testing.T) {
	noRetries := func(j *berthv1.Job) {
		j.Type, j.Groups[0].Reschedule = berthv1.Job_batch, &berthv1.ReschedulePolicy{Attempts: new(uint32)}
	}
	for kind, modify := range map[string]func(*berthv1.Job){
		"batch":    noRetries,
		"gang":     func(j *berthv1.Job) { noRetries(j); j.Groups[0].Gang = true },
		"system":   func(j *berthv1.Job) { j.Type = berthv1.Job_system },
		"stateful": func(j *berthv1.Job) { j.Groups[0].Stateful = &berthv1.Stateful{} },
		"deployed": func(j *berthv1.Job) {
			j.Groups[0].Update = &berthv1.UpdateStrategy{Health: "manual", HealthyDeadline: durationpb.New(time.Hour), ProgressDeadline: durationpb.New(31 * time.Minute)}
		},
	} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
				stop := c.leadRecurring()
				defer func() { stop() }()
				c.node("n1", 2000, 4000)
				c.node("n2", 2000, 4000)
				c.reserveRecurring("day", &berthv1.ReservationSchedule{Begin: "0 * * * *", End: "30 * * * *"}, "n1", "n2")
				c.reserveRecurring("night", &berthv1.ReservationSchedule{Begin: "30 * * * *", End: "0 * * * *"}, "n1", "n2")
				c.register(newJob("day", 2, 2000, func(j *berthv1.Job) { j.Reservation = "day" }))
				c.register(newJob("night", 2, 2000, modify, func(j *berthv1.Job) { j.Reservation = "night" }))
				for turn := range 40 {
					c.settle(2 * time.Second)
					c.wantRunning("day", 2*(1-turn%2))
					c.wantRunning("night", 2*(turn%2))
					gap := time.Until(time.Now().Truncate(30 * time.Minute).Add(30 * time.Minute))
					if turn%7 != 3 {
						pass(gap)
						continue
					}
					if stop(); turn == 24 { // without a leader until the stored periods have run out
						gap += 24 * time.Hour
					}
					pass(gap)
					stop = c.leadRecurring()
				}
				if text := c.describe("night"); !strings.Contains(text, "the period of reservation night has ended") {
					t.Error(text)
				}
				if d := c.store.View().DeploymentOf("default", "night", 1); d != nil && !d.Active() {
					t.Errorf("deployment: %v", d)
				}
			})
		})
	}
}

func TestRecurringReservationKeepsRunning(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		schedule := &berthv1.ReservationSchedule{Begin: "0 * * * *", End: "30 * * * *", KeepRunning: true}
		c.reserveRecurring("day", schedule, "n1")
		c.register(newJob("own", 1, 1000, func(j *berthv1.Job) { j.Reservation = "day" }))
		c.register(newJob("other", 1, 1000))
		c.settle(time.Second)
		c.wantRunning("other", 0)
		pass(31 * time.Minute)
		c.settle(time.Second)
		c.wantRunning("own", 1)
		c.wantRunning("other", 1)

		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ReservationDeleted{ReservationDeleted: &berthv1.ReservationDeleted{Name: "day"}}})
		schedule.KeepRunning = false
		c.reserveRecurring("day", schedule, "n1")
		c.settle(time.Second)
		c.wantRunning("own", 0)
		c.wantRunning("other", 1)
	})
}
