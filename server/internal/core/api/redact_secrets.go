package api

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/specsecret"
)

var (
	slurmJobs = newFinder(&berthv1.SlurmJob{})
	specs     = newFinder(&berthv1.Job{}, &berthv1.Resource{}, &berthv1.VM{}, &berthv1.VMResolved{})
)

// withoutSlurmSecrets returns a response without the scripts, environments and keys of its Slurm jobs,
// whoever the caller is.
func withoutSlurmSecrets(response any) any {
	m, ok := response.(proto.Message)
	if !ok {
		return response
	}
	return slurmJobs.edited(m,
		func(s proto.Message) bool { return s.(*berthv1.SlurmJob).GetSecrets() != nil },
		func(s proto.Message) { s.(*berthv1.SlurmJob).Secrets = nil })
}

// withoutSpecSecrets returns m without the secrets of the specs that the caller may only read.
func (c *call) withoutSpecSecrets(m proto.Message) proto.Message {
	if c.token == nil || c.method == "JobService/ParseJob" { // that returns the caller's own text
		return m
	}
	return specs.edited(m, c.onlyViews, specsecret.Hide)
}

// onlyViews reports whether the caller can neither replace a spec nor read the secrets of its namespace.
func (c *call) onlyViews(spec proto.Message) bool {
	needs, namespace := acl.Submit|acl.SecretRead, c.namespace
	switch spec := spec.(type) {
	case *berthv1.Job:
		namespace = cmp.Or(spec.GetNamespace(), namespace)
	case *berthv1.Resource:
		if namespace = spec.GetNamespace(); namespace == "" {
			needs = acl.ClusterWrite
		} else if kind := resource.Lookup(spec.GetKind()); kind != nil {
			needs |= acl.Named(kind.About().Write)
		}
	}
	return !c.permissions.Holds(needs, namespace)
}
