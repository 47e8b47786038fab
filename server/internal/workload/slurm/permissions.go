package slurm

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	// The handlers select the jobs that the caller may read or control.
	"SlurmService/SubmitSlurmJob":      permit.InNamespace(acl.Submit).OrSlurmJob(),
	"SlurmService/ListSlurmJobs":       permit.InCluster(acl.Read).OrSlurmJob(),
	"SlurmService/ControlSlurmJob":     permit.InCluster(acl.Submit).OrSlurmJob(),
	"SlurmService/ListSlurmPartitions": permit.ForTenants().OrSlurmJob(),
}
