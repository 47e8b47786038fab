package apply

import (
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file decides which changes are late; see Change.late.

// awaitsInstallation reports whether a new object, with the result err, may need a new installation's objects.
func (p *Plan) awaitsInstallation(c *Change, err error) bool {
	if c.Live != nil || c.Kind == installationKind || !p.installs[c.Namespace] {
		return false
	}
	return problem.Is(err, problem.NotFound) || err == nil && slices.ContainsFunc(c.references(), func(id ID) bool { return p.byID[id] != nil && p.byID[id].late })
}

// deferRefused makes the changes late that were refused by something that the plan changes, and reports whether there are any.
func (p *Plan) deferRefused() (found bool) {
	for _, c := range p.Changes {
		if p.awaitsJobs(c) || p.awaitsRules(c) {
			if c.Kind == vmkind.VM.Name && c.Live != nil { // a refusal comes before the server's plan
				c.Warnings = append(c.Warnings, "the VM may restart: its change can be checked only after the other changes")
			}
			c.late, c.refused, found = true, nil, true
		}
	}
	return found
}

// awaitsRules reports whether a VM was refused by a policy, a quota or a pool that is about to change.
func (p *Plan) awaitsRules(c *Change) bool {
	return c.Kind == vmkind.VM.Name && (p.outdatesDenial(c, c.refused) ||
		problem.Is(c.refused, problem.Exhausted) && (p.changesQuota(c.Namespace) || p.changesLimits(c.Namespace) || p.changesKind(storagekind.StoragePool.Name)))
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
