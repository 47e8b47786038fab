package apply

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/image/imagekind"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The servers validate a plan against the stored limits. This file accounts for the declared ones.

// limits returns the limits that the files declare for a namespace, or nil.
func (p *Plan) limits(namespace string) *berthv1.Limits {
	if c := p.byID[ID{Kind: securitykind.Limits.Name, Name: namespace}]; c != nil {
		return c.spec.(*berthv1.Limits)
	}
	return nil
}

// outdatesCount reports whether err refuses an object by a count that will not apply when it is written.
func (p *Plan) outdatesCount(c *Change, err error) bool {
	return problem.Is(err, problem.Exhausted) && problem.From(err).Field == "namespace" &&
		(p.changesLimits(c.Namespace) || p.checkIn(c.Namespace) != c.Namespace)
}

// outdatesDenial reports whether err denies a workload, and earlier changes write rules that may allow it.
func (p *Plan) outdatesDenial(c *Change, err error) bool {
	return problem.Is(err, problem.Denied) && (p.changesLimits(c.Namespace) || p.pending(ID{Kind: "namespace", Name: c.Namespace}) != nil ||
		p.changesKind(workloadkind.AdmissionWebhook.Name) || p.changesKind(imagekind.ImagePolicy.Name))
}

// changesQuota reports whether an earlier change writes another quota for an existing namespace.
func (p *Plan) changesQuota(namespace string) bool {
	c := p.pending(ID{Kind: "namespace", Name: namespace})
	return c != nil && c.Live != nil && !proto.Equal(c.Live.Spec.(*berthv1.NamespaceManifest).GetQuota(), c.spec.(*berthv1.NamespaceManifest).GetQuota())
}

// changesLimits reports whether an earlier change writes limits that can apply to a namespace.
func (p *Plan) changesLimits(namespace string) bool {
	return cmp.Or(p.pending(ID{Kind: securitykind.Limits.Name, Name: namespace}),
		p.pending(ID{Kind: securitykind.DefaultLimits.Name, Name: securitykind.DefaultLimits.FixedName})) != nil
}

// checkCount refuses a new object if the files declare more of its kind than their own limits allow.
func (p *Plan) checkCount(c *Change, declared int) error {
	kind := cmp.Or(map[string]string{"var": "variable"}[c.Kind], c.Kind)
	if limit := securitykind.MaxCount(p.limits(c.Namespace), kind); c.Live == nil && c.Writes() && limit != nil && declared > int(*limit) {
		return problem.New(problem.Invalid, "", "the files declare %d objects of this kind, but the limits of namespace %q allow %d", declared, c.Namespace, *limit).
			WithRemedy("raise max_count")
	}
	return nil
}

// inherit replaces the declared spec by completed, which also has the stored limits that the declaration omits.
// With Change.Replace it only warns that those are removed.
func (c *Change) inherit(completed proto.Message) {
	var omitted []string
	for _, d := range jobspec.DiffMessages(c.spec, completed) {
		omitted = append(omitted, d.GetPath())
	}
	switch list := strings.Join(omitted, ", "); {
	case list == "":
	case c.Replace:
		c.Warnings = append(c.Warnings, "this removes "+list)
	default:
		c.spec, c.Kept = completed, list
	}
}

// limitedDiff returns how new limits change a job that is otherwise unchanged. admitted is the
// declared job under those limits.
func limitedDiff(live, admitted *berthv1.Job) []*berthv1.FieldDiff {
	next := proto.CloneOf(live)
	next.Priority, next.Preempt = admitted.GetPriority(), admitted.Preempt
	return jobspec.Diff(live, next)
}
