package recurring

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// recheck bounds the delay after the clock is set.
const recheck = time.Minute

// Controller returns the controller that renews a reservation's periods when half of them have ended.
func Controller(l controllers.Leader) *controller.Controller[string] {
	return &controller.Controller[string]{
		Name: "reservations", Log: l.Log,
		Reconcile: func(ctx context.Context, name string) (time.Duration, error) { return advance(ctx, l, name) },
		Sources: []controller.Source[string]{controllers.Feed[string]{
			Store: l.Store, Tables: []state.Table{state.TableReservations},
			All: func(view *state.View, add func(string)) {
				for r := range view.Reservations() {
					add(r.GetName())
				}
			},
			Changed: func(c *state.Change, add func(string)) { add(c.Key()) },
		}.Run},
	}
}

func advance(ctx context.Context, l controllers.Leader, name string) (again time.Duration, err error) {
	r, now := l.Store.View().Reservation(name), time.Now()
	if r.GetSchedule() == nil || r.GetUpcoming().GetFinal() {
		return 0, nil
	}
	if stored := r.Periods(); len(stored) > 0 && !stored[len(stored)/2].EndedBy(now) {
		return min(recheck, stored[len(stored)/2].GetEndTime().AsTime().Sub(now)), nil
	}
	upcoming, err := periods(r, now, time.Time{}, storedPeriods)
	if err != nil {
		return 0, err
	}
	err = controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ReservationAdvanced{ReservationAdvanced: &berthv1.ReservationAdvanced{Name: name, CreateRevision: r.GetCreateRevision(), Upcoming: upcoming}}
	})
	if problem.Is(err, problem.Conflict) {
		return 0, nil
	}
	return 0, err
}

var (
	activeMetric = prometheus.NewDesc("berth_reservation_active", "1 if a reservation is active.", []string{"reservation"}, nil)
	changeMetric = prometheus.NewDesc("berth_reservation_next_change_timestamp_seconds", "When a reservation next becomes active or inactive.", []string{"reservation"}, nil)
)

// Metrics reports the state of all reservations.
type Metrics struct{ Store *state.Store }

// Describe implements prometheus.Collector.
func (Metrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- activeMetric
	ch <- changeMetric
}

// Collect implements prometheus.Collector.
func (m Metrics) Collect(ch chan<- prometheus.Metric) {
	now := time.Now()
	for r := range m.Store.View().Reservations() {
		active := 0.0
		if scheduler.ReservationHolds(r, now) {
			active = 1
		}
		ch <- prometheus.MustNewConstMetric(activeMetric, prometheus.GaugeValue, active, r.GetName())
		if at := scheduler.ReservationChange(r, now); !at.IsZero() {
			ch <- prometheus.MustNewConstMetric(changeMetric, prometheus.GaugeValue, float64(at.Unix()), r.GetName())
		}
	}
}
