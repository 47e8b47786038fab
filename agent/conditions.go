package agent

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/fleet/condition"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Conditions configures the detection of faults; see docs/reference/health-checks.md.
type Conditions = condition.Settings

// ConditionCheck sets the action of a built-in condition, or defines a new condition.
type ConditionCheck = condition.Check

// newConditions returns nil if the agent detects no conditions.
func (a *Agent) newConditions() (*condition.Monitor, error) {
	if a.cfg.Conditions == nil {
		return nil, nil
	}
	settings := *a.cfg.Conditions
	settings.Root = cmp.Or(settings.Root, a.cfg.Root)
	return condition.New(condition.Config{
		Settings: settings, DataDir: a.cfg.DataDir, TenantLinks: a.chassis.Links, SharedDirectories: a.sharedDirectories, OnChange: a.republish, Log: a.log,
		Sources: map[string]func(*berthv1.NodeCondition) condition.Result{
			berthv1.ConditionDiskPressure: a.checkDiskPressure, berthv1.ConditionClockSkew: a.checkSkew,
			berthv1.ConditionRuntimeHung: a.runtimeCheck(), berthv1.ConditionGPUFailed: a.checkGPUs,
			berthv1.ConditionMemoryShortage: a.checkMemoryShortage,
		},
	})
}

func (a *Agent) sharedDirectories() []string {
	return fleetkind.PoolPolicy(a.resources.Get, a.cfg.Pool).GetSharedDirectories()
}

func (a *Agent) runConditions(ctx context.Context) {
	if a.conditions == nil {
		return
	}
	defer a.conditions.Close()
	controller.Supervise(ctx, a.log, "conditions", func(ctx context.Context) error { a.conditions.Run(ctx); return nil })
}

func (a *Agent) checkDiskPressure(*berthv1.NodeCondition) (r condition.Result) {
	if a.diskPressure.Load() {
		r = condition.Failed("the filesystem of %s is nearly full", a.cfg.DataDir)
		r.Subjects = []string{a.cfg.DataDir}
	}
	return r
}

func (a *Agent) checkSkew(*berthv1.NodeCondition) (r condition.Result) {
	if ahead, skewed := a.clock.skew(); skewed {
		r = condition.Failed("the clock differs from the servers' by %v", ahead.Abs())
		r.Evidence = []string{"server time minus node time: " + ahead.String()}
	}
	return r
}

func (a *Agent) checkGPUs(*berthv1.NodeCondition) (r condition.Result) {
	if a.devices.Manager == nil {
		return r
	}
	if ids, reasons := a.devices.FailedGPUs(); len(ids) > 0 {
		r = condition.Failed("%s", reasons[0])
		r.Subjects, r.Evidence = ids, reasons
	}
	return r
}

// runtimeCheck returns a check for drivers whose probe times out, or that have become unhealthy. A
// driver that was never healthy is probably not installed.
func (a *Agent) runtimeCheck() func(*berthv1.NodeCondition) condition.Result {
	wasHealthy := map[string]bool{}
	return func(active *berthv1.NodeCondition) (r condition.Result) {
		var names, evidence []string
		for _, d := range a.node.Load().GetDrivers() {
			name := d.GetName()
			wasHealthy[name] = wasHealthy[name] || d.GetHealthy() || slices.Contains(active.GetSubjects(), name)
			if since, ok := a.unanswered.Load(name); ok && time.Since(since.(time.Time)) > probeTimeout {
				names, evidence = append(names, name), append(evidence, name+": no response within "+probeTimeout.String())
			} else if wasHealthy[name] && !d.GetHealthy() {
				names, evidence = append(names, name), append(evidence, name+": "+d.GetMessage())
			}
		}
		if len(names) > 0 {
			r = condition.Failed("the runtime of driver %s has stopped responding", strings.Join(names, ", "))
			r.Subjects, r.Evidence = names, evidence
		}
		return r
	}
}

// timeProbe records the start of a driver's probe, and returns the function that records its end.
func (a *Agent) timeProbe(driver string) (done func()) {
	start := time.Now()
	a.unanswered.LoadOrStore(driver, start)
	return func() {
		if time.Since(start) < probeTimeout {
			a.unanswered.Delete(driver)
		}
	}
}
