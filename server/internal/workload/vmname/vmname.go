// Package vmname words messages about an allocation for its user, who knows the allocation of a vm resource only as a VM.
package vmname

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Of returns the name of an allocation of a job, which may be nil.
func Of(job *berthv1.Job, a *berthv1.Alloc) string {
	if job.OwnedByVM() {
		return "VM " + job.GetName()
	}
	return a.Name()
}

// Migrating returns the error for a request that conflicts with the migration to a successor.
func Migrating(job *berthv1.Job, successor *berthv1.Alloc) error {
	p := problem.New(problem.Conflict, "alloc_id", "%s is already migrating to %s", Of(job, successor), successor.GetNodeName())
	if job.OwnedByVM() {
		return p.WithRemedy("wait until the migration has finished")
	}
	return p.WithRemedy("wait, or cancel the migration with berth alloc stop %s", successor.GetId())
}
