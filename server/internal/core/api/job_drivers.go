package api

import (
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// missingDrivers returns a warning for each of the job's drivers that no node has.
func missingDrivers(view *state.View, job *berthv1.Job) (warnings []string) {
	var missing, present []string
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			if !slices.Contains(missing, t.GetDriver()) {
				missing = append(missing, t.GetDriver())
			}
		}
	}
	for node := range view.Nodes("") {
		for _, d := range node.GetDrivers() {
			if !slices.Contains(present, d.GetName()) {
				present = append(present, d.GetName())
				missing = slices.DeleteFunc(missing, func(name string) bool { return name == d.GetName() })
			}
		}
		if len(missing) == 0 {
			return nil
		}
	}
	if len(present) == 0 {
		return nil // without nodes, a missing driver is not worth a warning
	}
	slices.Sort(present)
	for _, driver := range missing {
		warnings = append(warnings, fmt.Sprintf("no node has the driver %q; use %s, or add a node that has it", driver, rpc.OrList(present)))
	}
	return warnings
}
