package power

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/metal"
)

func findProblems(_ context.Context, r *feature.Report) {
	for n := range r.View.HeldNodes() {
		p := n.GetHold().GetPower()
		m := r.View.Machine(p.GetMachineId())
		problem := feature.Problem{Kind: "node", Name: n.GetName(), Check: "wake"}
		switch obstacle := metal.PowerObstacle(m); {
		case p.GetPhase() == berthv1.HostPower_failed:
			problem.Summary, problem.Cause, problem.Since = "did not wake", p.GetReason(), p.GetSince().AsTime()
		case p.GetPhase() == berthv1.HostPower_off && obstacle != "" && m.GetMaintenance() == "":
			problem.Summary, problem.Cause = "is asleep and cannot be woken", obstacle
			problem.Settling = m.Busy() || r.Leading < time.Minute // conductors take their machines again
		default:
			continue
		}
		if problem.NextStep = "power on the host, or run berth node remove " + n.GetName(); m != nil {
			problem.NextStep = "see berth machine status " + m.GetName() + ", and then run berth node wake " + n.GetName()
		}
		r.Add(problem)
	}
	for _, pool := range managedPools(r.View) {
		addFailures(r, pool)
	}
}

func addFailures(r *feature.Report, pool string) {
	for _, f := range loadRecord(r.View, pool).GetFailures() {
		p := feature.Problem{Name: f.GetName(), Check: f.GetStep(), Cause: f.GetReason(), Since: f.GetTime().AsTime()}
		switch {
		case f.GetStep() == stepPowerOff && r.View.Node(f.GetId()) != nil:
			p.Kind, p.Summary, p.NextStep = "node", "could not be powered off", "correct its machine, and then run berth node wake "+f.GetName()
		case f.GetStep() == stepJoin && lasts(f, r.Now):
			p.Kind, p.Summary, p.NextStep = "machine", "did not join node pool "+pool, "check the pool's borrow block, and see berth node power "+pool
		default:
			continue
		}
		r.Add(p)
	}
	if stored, policy := policyOf(r.View, pool); policy.GetBorrow() != nil {
		if config := pinnedConfig(stored); r.View.ResolveImage(policy.GetBorrow().GetProject(), config.Payload()) == nil {
			r.Add(feature.Problem{
				Kind: fleetkind.NodePool.Name, Name: pool, Check: "borrow", Summary: "cannot borrow machines", Cause: "image " + config.Payload() + " was deleted",
				NextStep: "import the image again, and change generation in the config of its borrow block",
			})
		}
	}
}

var (
	hostsMetric  = prometheus.NewDesc("berth_node_pool_hosts", "Hosts of a pool with a power or borrow block.", []string{"pool", "state"}, nil)
	loansMetric  = prometheus.NewDesc("berth_node_pool_borrowed_machines", "Machines that a pool has borrowed.", []string{"pool"}, nil)
	savingMetric = prometheus.NewDesc("berth_node_pool_saving_watts", "Power that sleeping hosts save, where BMCs measure it.", []string{"pool"}, nil)
	savedMetric  = prometheus.NewDesc("berth_node_pool_saved_joules_total", "Energy that sleeping hosts have saved, where BMCs measure it.", []string{"pool"}, nil)
	sleptMetric  = prometheus.NewDesc("berth_node_pool_sleep_seconds_total", "Time that hosts have slept.", []string{"pool", "measured"}, nil)
)

// collector exports the pools of one view.
type collector struct {
	s    *Service
	view *state.View
}

// Describe implements prometheus.Collector.
func (collector) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{hostsMetric, loansMetric, savingMetric, savedMetric, sleptMetric} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	for _, pool := range managedPools(c.view) {
		status := c.s.status(c.view, pool, time.Now())
		states, borrowed := map[string]float64{"on": 0, "asleep": 0, "failed": 0}, 0.0
		for _, h := range status.GetHosts() {
			if states[h.GetState()]++; h.GetBorrowed() {
				borrowed++
			}
		}
		for name, count := range states {
			ch <- prometheus.MustNewConstMetric(hostsMetric, prometheus.GaugeValue, count, pool, name)
		}
		energy, hour := status.GetEnergy(), time.Hour.Seconds()
		ch <- prometheus.MustNewConstMetric(loansMetric, prometheus.GaugeValue, borrowed, pool)
		ch <- prometheus.MustNewConstMetric(savingMetric, prometheus.GaugeValue, energy.GetSavingWatts(), pool)
		ch <- prometheus.MustNewConstMetric(savedMetric, prometheus.CounterValue, energy.GetSavedWattHours()*hour, pool)
		ch <- prometheus.MustNewConstMetric(sleptMetric, prometheus.CounterValue, energy.GetMeasuredHours()*hour, pool, "true")
		ch <- prometheus.MustNewConstMetric(sleptMetric, prometheus.CounterValue, energy.GetUnmeasuredHours()*hour, pool, "false")
	}
}
