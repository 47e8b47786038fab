package apply

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file handles the changes that need something that the rehearsal lacks; see Change.late and Change.unchecked.
// The rehearsal cannot check the capacity of a new pool, a restore from a changed target or into a changed
// namespace, an installation against the other changes, the per_instance volumes of jobs, or a job against a
// changed admission webhook.

// deferRefused makes the resources late that can be ordered only after other changes, and reports whether there are any.
func (p *Plan) deferRefused() (found bool) {
	for _, c := range p.Changes {
		if p.awaitsJobs(c) || p.awaitsMissing(c, c.refused) {
			c.late, c.refused, found = true, nil, true
		}
	}
	return found
}

// excuse drops the error of a rehearsed change that may only lack an object which exists when it is written, or which
// has an error of its own.
func (p *Plan) excuse(c *Change) {
	if !p.awaitsMissing(c, c.err) {
		return
	}
	c.err, c.unchecked, c.late = nil, true, c.step == nil
	if c.Kind == vmkind.VM.Name && c.Live != nil {
		c.Restarts, c.Warnings = true, append(c.Warnings, "the VM may restart: its change can be checked only after the other changes")
	}
}

// awaitsMissing reports whether err, which may be nil, may be about an object that a new installation creates, or
// about a declared one that the rehearsal lacks.
func (p *Plan) awaitsMissing(c *Change, err error) bool {
	if !problem.Is(err, problem.NotFound) {
		return false
	}
	if p.installs[c.Namespace] && c.Kind != installationKind && (c.Live == nil || c.Kind == vmkind.VM.Name) {
		return true
	}
	return slices.ContainsFunc(c.needs(), func(id ID) bool {
		other := p.byID[id]
		return p.writes(id) && (p.independent() || other.late || other.unchecked || other.err != nil || other.refused != nil)
	})
}

// independent reports whether the servers check each change without the effects of the earlier ones.
func (p *Plan) independent() bool {
	rehearsal, ok := p.rehearsal.(*client.Rehearsal)
	return ok && rehearsal.Independent()
}

// needs lists the references, and the objects that precede this one because of their kinds.
func (c *Change) needs() []ID {
	ids := append(c.references(), ID{Kind: "namespace", Name: c.Namespace})
	if def := resource.Lookup(c.Kind); def != nil && def.About().Scope == resource.PerNamespace {
		ids = append(ids, ID{Kind: "namespace", Name: c.Name})
	}
	switch spec := c.spec.(type) {
	case *berthv1.VolumeManifest:
		ids = append(ids, ID{Kind: storagekind.StoragePool.Name, Name: spec.GetPool()}, backupTargetOf(spec))
	case *berthv1.VM:
		for _, d := range spec.GetDisks() {
			source, _, _ := strings.Cut(d.GetClone(), "@")
			ids = append(ids, ID{Kind: storagekind.StoragePool.Name, Name: d.GetPool()}, ID{"volume", c.Namespace, cmp.Or(d.GetVolume(), source)})
		}
		for _, m := range spec.GetMounts() {
			ids = append(ids, ID{"volume", c.Namespace, m.GetVolume()})
		}
	}
	return ids
}

// moveLate moves the late changes to the end, in the order of their positions before planning.
func (p *Plan) moveLate(position map[*Change]int) {
	rank := func(c *Change) int {
		if c.late {
			return position[c]
		}
		return -1
	}
	slices.SortStableFunc(p.Changes, func(a, b *Change) int { return rank(a) - rank(b) })
}

// awaitsJobs reports whether a resource's addresses were refused by the networks of jobs that are about to change.
func (p *Plan) awaitsJobs(c *Change) bool {
	if c.refused == nil {
		return false
	}
	info, field := resource.Lookup(c.Kind).About(), problem.From(c.refused).Field
	if info.Order != resource.AfterJobs || info.Addressing == nil || !strings.Contains(field, "address") && !slices.Contains(info.Addressing.Sources, field) {
		return false
	}
	if slices.ContainsFunc(info.Addressing.Sources, func(source string) bool { return source != field && len(slotOf(c.spec, source).get()) > 0 }) {
		return false // the spec itself selects where the addresses come from
	}
	networks := networkkind.Network.UsedBy
	return slices.ContainsFunc(p.Changes, func(other *Change) bool {
		job, isJob := other.spec.(*berthv1.Job)
		return isJob && other.Namespace == c.Namespace && other.Live != nil && !slices.Equal(networks(job), networks(stored[*berthv1.Job](other.Live)))
	})
}
