package apply

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// volumeTimeout bounds a call that may copy a whole volume.
const volumeTimeout = 24 * time.Hour

// copyFields copies the fields that two messages have in common by name.
func copyFields[T proto.Message](to T, from proto.Message) T {
	fields := to.ProtoReflect().Descriptor().Fields()
	for field, value := range from.ProtoReflect().Range {
		if same := fields.ByName(field.Name()); same != nil {
			to.ProtoReflect().Set(same, value)
		}
	}
	return to
}

// poolSpec returns the settings of a volume, or nil if the manifest has only an owner and a mode.
func poolSpec(m *berthv1.VolumeManifest) *berthv1.VolumeSpec {
	spec := copyFields(&berthv1.VolumeSpec{}, m)
	if proto.Equal(spec, &berthv1.VolumeSpec{Owner: m.GetOwner(), Mode: m.GetMode()}) {
		return nil
	}
	return spec
}

// planInPool plans a volume that is, or will be, in a pool.
func (h volumes) planInPool(ctx context.Context, c *Change, p *Plan) error {
	m, live := c.spec.(*berthv1.VolumeManifest), stored[*berthv1.Volume](c.Live)
	if jobspec.ApplyDefaults(m); live == nil && p.usesAsDisk(c.ID) {
		m.Content = cmp.Or(m.GetContent(), "disk")
	}
	if old := live.GetSpec(); old != nil { // what the block omits was decided at the creation
		m.Pool, m.SizeMib, m.Content = cmp.Or(m.GetPool(), old.GetPool()), cmp.Or(m.GetSizeMib(), old.GetSizeMib()), cmp.Or(m.GetContent(), old.GetContent())
		m.Thick, m.Encrypted, m.Owner, m.Mode = m.GetThick() || old.GetThick(), m.GetEncrypted() || old.GetEncrypted(), cmp.Or(m.GetOwner(), old.GetOwner()), cmp.Or(m.GetMode(), old.GetMode())
		m.Shared = m.GetShared() || old.GetShared()
		m.Clone, m.Image, m.Restore = "", "", "" // the initial content no longer matters
		if m.GetNode() == "" || m.GetFollow() || strings.HasPrefix(live.GetNodeId(), m.GetNode()) {
			m.Node = live.GetNodeName()
		}
	}
	if live.GetState().GetDirectory() && m.GetPool() == live.GetSpec().GetPool() && m.GetContent() == live.GetSpec().GetContent() {
		m.Pool, m.Content, m.Owner, m.Mode = "", "", live.GetOwner(), live.GetMode() // old records lack the owner and the mode
	}
	c.compare()
	if err := storagekind.CheckVolumeSpec(copyFields(&berthv1.VolumeSpec{}, m)); err != nil {
		return err
	}
	if live == nil {
		c.Warnings = append(c.Warnings, h.earlierData(ctx, c.ID)...)
	}
	needs := []ID{{Kind: storagekind.StoragePool.Name, Name: m.GetPool()}}
	if m.GetBackup() != nil {
		needs = append(needs, backupTargetOf(m))
	}
	if !c.Writes() {
		return nil
	}
	if err := p.checkCredentials(needs); err != nil {
		return err
	}
	// Nodes read the backup, and do not know the rehearsal's targets and namespaces.
	if c.unchecked = m.GetRestore() != "" && (p.writes(backupTargetOf(m)) || p.writes(ID{Kind: "namespace", Name: c.Namespace})); c.unchecked {
		return nil
	}
	return h.writeInPool(ctx, c, true, p.rehearsal)
}

func backupTargetOf(m *berthv1.VolumeManifest) ID {
	return ID{Kind: storagekind.BackupTarget.Name, Name: cmp.Or(m.GetBackup().GetTarget(), "default")}
}

// earlierData warns that the data that had a new volume's name is now under another name, or in the recycle bin.
func (h volumes) earlierData(ctx context.Context, id ID) (warnings []string) {
	r, _ := h.Volumes.ListVolumes(ctx, &berthv1.ListVolumesRequest{Namespace: id.Namespace, Filter: fmt.Sprintf("state.former_name == %q", id.Name)})
	for _, v := range r.GetVolumes() {
		warnings = append(warnings, fmt.Sprintf("volume %s was renamed to %s, so this creates a new volume; to use the old data, change the name in the files", id.Name, v.GetName()))
	}
	r, _ = h.Volumes.ListVolumes(ctx, &berthv1.ListVolumesRequest{Namespace: id.Namespace, Prefix: id.Name, Deleted: true})
	if slices.ContainsFunc(r.GetVolumes(), func(v *berthv1.Volume) bool { name, _, _ := strings.Cut(v.GetName(), "~"); return name == id.Name }) {
		warnings = append(warnings, fmt.Sprintf("volume %s is in the recycle bin, so this creates a new volume; to use the old data, restore it first", id.Name))
	}
	return warnings
}

// checkCredentials refuses declared pools and backup targets whose credentials are an exported
// variable that the cluster does not have.
func (p *Plan) checkCredentials(ids []ID) error {
	for _, id := range ids {
		if p.byID[id] == nil {
			continue
		}
		for _, used := range p.byID[id].references() {
			if v := p.byID[used]; v != nil && v.Kind == "var" && v.Skipped && v.Live == nil {
				return problem.New(problem.Invalid, "", "the credentials of %s are in %s, which has no values", id, v.ID).
					WithRemedy("set items at %s, or first create the namespace and run berth var put -namespace %s %s", v.doc.Place(""), v.Namespace, v.Name)
			}
		}
	}
	return nil
}

// usesAsDisk reports whether a declared job gives a volume to a VM as a disk.
func (p *Plan) usesAsDisk(id ID) bool {
	for _, c := range p.Changes {
		job, _ := c.spec.(*berthv1.Job)
		if job == nil || c.Namespace != id.Namespace {
			continue
		}
		for _, g := range job.GetGroups() {
			sources := map[string]string{}
			for _, v := range g.GetVolumes() {
				sources[v.GetName()] = v.GetSource()
			}
			for _, t := range g.GetTasks() {
				for _, d := range t.VMVolumes() {
					if cmp.Or(sources[d.Volume], d.Volume) == id.Name {
						return true
					}
				}
			}
		}
	}
	return false
}

func (h volumes) writeInPool(ctx context.Context, c *Change, dryRun bool, opts ...grpc.CallOption) (err error) {
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	m, live := c.spec.(*berthv1.VolumeManifest), stored[*berthv1.Volume](c.Live)
	if live == nil {
		_, err = h.Volumes.CreateVolume(ctx, &berthv1.CreateVolumeRequest{
			Namespace: c.Namespace, Name: c.Name, Node: m.GetNode(), Owner: m.GetOwner(), Mode: m.GetMode(), Spec: poolSpec(m), DryRun: dryRun,
		}, opts...)
	} else {
		q := &berthv1.UpdateVolumeRequest{Namespace: c.Namespace, Name: c.Name, Spec: copyFields(&berthv1.VolumeSpec{}, m), Previous: live.GetSpec(), DryRun: dryRun}
		if m.GetNode() != live.GetNodeName() {
			q.Node = m.GetNode()
		}
		_, err = h.Volumes.UpdateVolume(ctx, q, opts...)
	}
	if err != nil && problem.From(err).Field == "size" {
		located := *problem.From(err)
		located.Field = "size_mib"
		return &located
	}
	return err
}
