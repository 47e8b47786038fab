package packs

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// copyTimeout bounds a call that may copy a whole volume.
const copyTimeout = 24 * time.Hour

// cloneBase returns the installation that a clone copies, and its latest revision.
func (d *deployment) cloneBase(ctx context.Context) (*session, *berthv1.PackRevision, error) {
	if pack.CheckName(d.q.GetFrom()) != nil || d.q.GetFrom() == d.name {
		return nil, nil, problem.New(problem.Invalid, "from", "a clone needs the name of another installation")
	}
	if d.record.GetState() == stateUninstalled {
		return nil, nil, problem.New(problem.Exists, "name", "the data of an earlier installation %q is kept", d.name).
			WithRemedy("choose another name, or first run %s -delete-data %s", problem.Command("berth pack uninstall"), d.name)
	}
	d.original, d.note = d.sibling(key{d.namespace, d.q.GetFrom()}), "of "+d.q.GetFrom()
	err := d.original.load(ctx)
	return d.original, latest(d.original.record), err
}

// volumeCopy is a volume of the original and the name of its copy.
type volumeCopy struct {
	from *berthv1.Volume
	to   apply.ID
}

// planCopies returns the volumes that a clone with data has yet to create.
func (d *deployment) planCopies(ctx context.Context) (missing []volumeCopy, _ error) {
	if !d.q.GetData() {
		return nil, nil
	}
	copies, err := d.pairVolumes(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range copies {
		if c.from.GetSpec().GetSizeMib() == 0 {
			return nil, problem.New(problem.Unsupported, "data", "volume %q is a directory, which cannot be cloned", c.from.GetName()).
				WithRemedy("clone without the data, and restore a backup")
		}
		_, err := d.member(ctx, c.to.Key())
		switch {
		case problem.Is(err, problem.NotFound):
			missing = append(missing, c)
		case err != nil:
			return nil, err
		case d.record == nil: // otherwise an interrupted clone has created it
			return nil, problem.New(problem.Exists, "name", "%s already exists", c.to).WithRemedy("choose another name for the clone")
		}
	}
	return missing, nil
}

// pairVolumes finds the name of each copy by rendering the original's values under both names.
func (d *deployment) pairVolumes(ctx context.Context) (copies []volumeCopy, _ error) {
	from, err := d.original.rendered(ctx)
	if err != nil {
		return nil, err
	}
	to, err := d.original.render(ctx, d.pack, pack.Input{Name: d.name, Namespace: d.namespace, Stored: from.Explicit})
	if err != nil {
		return nil, err
	}
	sources, targets := volumeSources(d.namespace, from.Documents), volumeSources(d.namespace, to.Documents)
	if !from.Manifest().GetCloneData() || !d.result.Manifest().GetCloneData() || len(from.Documents) != len(to.Documents) || len(sources) != len(targets) {
		return nil, problem.New(problem.Unsupported, "data", "the pack %s cannot start from a copy of its data with these values", from.Info.GetName()).
			WithRemedy("clone without the data, and restore a backup")
	}
	for i, doc := range from.Documents {
		if (&apply.Object{Stored: doc.Spec}).KeepsDisks() {
			return nil, problem.New(problem.Unsupported, "data", "job %q has VM disks or a sticky disk, and a clone copies only volumes", doc.Name).
				WithRemedy("clone without the data, and restore a backup")
		}
		if doc.Kind == "volume" {
			o, err := d.member(ctx, apply.ID{Kind: doc.Kind, Namespace: d.namespace, Name: doc.Name}.Key())
			if err != nil {
				return nil, err
			}
			copies = append(copies, volumeCopy{o.Stored.(*berthv1.Volume), apply.ID{Kind: doc.Kind, Namespace: d.namespace, Name: to.Documents[i].Name}})
		}
	}
	for i, source := range sources {
		volumes, err := d.instanceVolumes(ctx, source)
		if err != nil {
			return nil, err
		}
		_, prefix, _ := strings.Cut(targets[i], "/")
		for _, o := range volumes {
			o.Name = prefix + o.Name[strings.LastIndexByte(o.Name, '-'):]
			copies = append(copies, volumeCopy{o.Stored.(*berthv1.Volume), o.ID})
		}
	}
	return copies, nil
}

func (d *deployment) copyVolumes(ctx context.Context) error {
	copies, err := d.planCopies(ctx)
	if len(copies) == 0 {
		return err
	}
	if state := d.original.record.GetState(); len(copies) > 1 && state != stateStopped && state != stateUninstalled {
		d.report("warning", "", d.original.name+" is running, so its volumes are copied at different instants")
	}
	for _, c := range copies {
		spec := proto.CloneOf(c.from.GetSpec())
		spec.Clone, spec.Image, spec.Restore = c.from.GetName(), "", ""
		copying, cancel := context.WithTimeout(ctx, copyTimeout)
		_, err := d.api.Volumes.CreateVolume(copying, &berthv1.CreateVolumeRequest{Namespace: c.to.Namespace, Name: c.to.Name, Spec: spec})
		if cancel(); err != nil {
			return err
		}
		d.report("write", c.to.String(), "cloned")
	}
	return d.plan(ctx, false)
}
