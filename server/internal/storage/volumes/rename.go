package volumes

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// CheckName returns an error unless name is valid for a volume.
func CheckName(field, name string) error {
	if berthv1.ValidVolumeName(name) {
		return nil
	}
	return problem.New(problem.Invalid, field, "invalid volume name %.80q", name).
		WithRemedy(`use at most 63 letters, digits, "-", "_" and ".", with a letter or digit at both ends`)
}

// Rename renames a volume that no allocation has open. Its data, snapshots and key go by its ID.
func (m *Manager) Rename(ctx context.Context, v *berthv1.Volume, name string) (*berthv1.Volume, error) {
	old := v.GetName()
	v, err := m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
		if next.GetName() != old {
			return errNotFound(next.GetNamespace(), old)
		}
		if err := volumerules.Pinned(next); err != nil {
			return err
		}
		if err := checkUnused(view, next, false); err != nil {
			return err
		}
		for _, w := range next.GetState().GetWriters() {
			if node := view.Node(w.GetNodeId()); w.GetFenceTime() != nil && node != nil { // the node closes it by its name
				return problem.New(problem.Conflict, "name", "volume %q is still open on node %s, which is fenced", old, node.GetName()).
					WithRemedy("wait until the node returns, or remove the node")
			}
		}
		next.Name, next.State.FormerName = name, old
		return nil
	})
	if err == nil {
		m.relabel(ctx, v)
	}
	return v, err
}

// relabel updates the name that the pool stores. Only operators read it, so a failure is not an error.
func (m *Manager) relabel(ctx context.Context, v *berthv1.Volume) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if _, err := m.order(ctx, m.cfg.Store.View(), v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_relabel}); err != nil {
		m.cfg.Log.Info("the pool keeps the old name of a volume", slog.String("namespace", v.GetNamespace()), slog.String("volume", v.GetName()), slog.Any("error", err))
	}
}

// CheckReferences refuses to take a volume's name away from a job that is meant to run. It returns a
// warning for each other job that refers to the name.
func CheckReferences(view *state.View, namespace, name string) (warnings []string, _ error) {
	for job := range view.Jobs(namespace, "") {
		effect := ""
		for _, g := range job.GetGroups() {
			for _, request := range g.GetVolumes() {
				what, wanted := reference(request, name, scheduler.GroupSize(job, g))
				if wanted && !job.GetStopped() && job.GetStatus() != berthv1.Job_dead {
					return nil, problem.New(problem.Conflict, "name", "job %q uses volume %q", job.GetName(), name).
						WithRemedy("stop it first with %s %s", problem.Command("berth job stop"), job.GetName())
				}
				if what != "" {
					effect = what
				}
			}
		}
		if effect != "" {
			warnings = append(warnings, fmt.Sprintf("job %s still refers to %s; unless another volume gets that name, the job %s", job.GetName(), name, effect))
		}
	}
	return warnings, nil
}

// reference returns what a volume block does without the named volume, or "" if it does not refer to it.
// wanted reports whether one of count instances needs the volume.
func reference(request *berthv1.VolumeRequest, name string, count int) (effect string, wanted bool) {
	source, template := request.Grant("").GetName(), request.GetPerInstance()
	cloned, _, _ := strings.Cut(template.GetClone(), "@")
	suffix, _ := strings.CutPrefix(name, source+"-")
	index, err := strconv.Atoi(suffix)
	switch {
	case request.GetType() == berthv1.VolumeHost:
	case template == nil && source == name:
		return "waits for it", count > 0
	case template != nil && err == nil && index >= 0 && name == source+"-"+strconv.Itoa(index):
		return "creates a new one", index < count
	case cloned == name:
		return "cannot clone it for new instances", false
	}
	return "", false
}
