package qemu

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

var featureName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]*$`)

// missingFeatures returns the features of the VM's CPU model that QEMU has dropped because the
// host lacks them. Only x86 drops features; on ARM, QEMU fails to start. The result is never nil
// on success.
func missingFeatures(ctx context.Context, mon *qmp.Monitor) ([]string, error) {
	var cpus []struct {
		Path   string `json:"qom-path"`
		Target string `json:"target"`
	}
	names := []string{}
	if err := mon.Run(ctx, "query-cpus-fast", nil, &cpus); err != nil || len(cpus) == 0 || cpus[0].Target != "x86_64" {
		return names, err
	}
	err := mon.Run(ctx, "qom-get", map[string]string{"path": cpus[0].Path, "property": "unavailable-features"}, &names)
	names = slices.DeleteFunc(names, func(name string) bool { return !featureName.MatchString(name) })
	slices.Sort(names)
	return slices.Compact(names), err
}

// reportMissingFeatures emits a task event if the guest lacks features of its CPU model.
func (t *task) reportMissingFeatures(ctx context.Context) {
	model := t.config.GetCpu().GetModel()
	if model == "" {
		return
	}
	var missing []string
	mon, err := t.monitor(ctx)
	if err == nil {
		missing, err = missingFeatures(ctx, mon)
	}
	if err != nil {
		t.d.log.Warn("cannot query CPU features", "task", t.id, "error", err)
	} else if len(missing) > 0 {
		t.watch.announce("this node lacks features of CPU model " + model + ": " + strings.Join(missing, ", "))
	}
}

// disableFeatures hides features from an incoming VM that its guest did not have on the source.
func disableFeatures(m *machine.Machine, names []string) {
	i := slices.Index(m.Args, "-cpu")
	for _, name := range names {
		if i >= 0 && featureName.MatchString(name) {
			m.Args[i+1] += ",-" + name
		}
	}
}

// checkFeatures refuses an incoming VM whose guest would lose CPU features.
func (t *task) checkFeatures(ctx context.Context, mon *qmp.Monitor, source *description) error {
	if source.MissingFeatures == nil {
		t.reportMissingFeatures(ctx)
		return nil
	}
	lost, err := missingFeatures(ctx, mon)
	if lost = without(lost, source.MissingFeatures); err != nil || len(lost) == 0 {
		return err
	}
	return problem.New(problem.Conflict, "config.cpu.model", "the target node lacks CPU features that the guest has: %s", strings.Join(lost, ", ")).
		WithRemedy("migrate to another node, or use a CPU model that all nodes support")
}
