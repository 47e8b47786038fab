package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// addStateVolumes is the admission step that adds a state volume to a new VM that has nowhere else to keep its
// UEFI variables and TPM state. Later versions of the job keep that volume. An existing VM gets only a warning,
// because an unchanged job must not change.
func addStateVolumes(_ context.Context, s *feature.Submission) error {
	if s.Owner != "" {
		return nil
	}
	sent := s.Job
	for gi, g := range sent.GetGroups() {
		stored := s.Stored().GroupNamed(g.GetName())
		for ti, t := range g.GetTasks() {
			label := t.GetName() + "-vm-state"
			if len(t.VolumeDisks()) == 0 || t.StateVolume() != "" || named(g.GetVolumes(), label) != nil {
				continue
			}
			var request *berthv1.VolumeRequest
			switch before := stored.TaskNamed(t.GetName()); {
			case before != nil && before.StateVolume() == label:
				request = proto.CloneOf(named(stored.GetVolumes(), label))
			case !hasState(t) || t.HasPersistentDisks():
				continue
			case before == nil || !hasState(before):
				request = newStateVolume(s.View, sent, g, t, label)
			}
			if request == nil {
				s.Warnings = append(s.Warnings, fmt.Sprintf("the disks of task %q are volumes, but its UEFI variables and TPM state stay on its node: set state_volume to keep them in a pool", t.GetName()))
				continue
			}
			if s.Job == sent {
				s.Job = proto.CloneOf(sent)
			}
			group := s.Job.GetGroups()[gi]
			group.Volumes = append(group.Volumes, request)
			group.GetTasks()[ti].Config.Fields["state_volume"] = structpb.NewStringValue(label)
		}
	}
	return nil
}

func hasState(t *berthv1.Task) bool {
	config := t.GetConfig().GetFields()
	return config["tpm"].GetBoolValue() || slices.Contains([]string{"uefi", "secure-boot"}, config["firmware"].GetStringValue())
}

// newStateVolume returns the block for a state volume next to a VM's root disk, or nil if there can be none.
func newStateVolume(view *state.View, job *berthv1.Job, g *berthv1.Group, t *berthv1.Task, label string) *berthv1.VolumeRequest {
	disks := t.VolumeDisks()
	root := named(g.GetVolumes(), disks[max(0, slices.IndexFunc(disks, func(d berthv1.VolumeDisk) bool { return d.Name == "root" }))].Volume)
	if root == nil || root.GetAccess() == berthv1.AccessReadOnly || job.GetType() != berthv1.Job_service {
		return nil
	}
	like, source := root.GetPerInstance(), root.Grant(job.GetNamespace()).GetName()+".state"
	if like == nil { // the ID keeps a new volume of the same name from inheriting the state
		v := volumerules.Find(view, job.GetNamespace(), root.Grant(job.GetNamespace()).GetName())
		like, source = v.GetSpec(), fmt.Sprintf("%.40s.state-%.8s", v.GetName(), v.GetState().GetId())
	}
	if like == nil || volumerules.PoolNamed(view, cmp.Or(like.GetPool(), volumerules.DefaultPool(view, job.GetNamespace()))).Spec.GetLun() != nil || !berthv1.ValidVolumeName(source+"-999") {
		return nil
	}
	request := &berthv1.VolumeRequest{Name: label, Source: source, PerInstance: &berthv1.VolumeSpec{
		Pool: like.GetPool(), SizeMib: berthv1.StateVolumeMiB, Content: volumerules.Disk, Encrypted: like.GetEncrypted(), Follow: like.GetFollow(),
	}}
	jobspec.ApplyDefaults(request)
	return request
}
