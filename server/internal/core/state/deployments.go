package state

import (
	"cmp"
	"iter"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	deploymentsByID  = newIDIndex((*berthv1.Deployment).GetId)
	deploymentsByJob = newIndex(compareDeploymentsByJob)

	deploymentSchema = &schema{
		table: TableDeployments, topic: "deployment", scope: ScopeJob,
		revised:  revisedItem((*tables).Deployment),
		snapshot: recordsOf("deployment", deploymentsByID.all, (*Tx).PutDeployment),
	}
)

func compareDeploymentsByJob(a, b *berthv1.Deployment) int {
	return cmp.Or(
		cmp.Compare(a.GetNamespace(), b.GetNamespace()),
		cmp.Compare(a.GetJob(), b.GetJob()),
		cmp.Compare(a.GetJobVersion(), b.GetJobVersion()),
		cmp.Compare(a.GetId(), b.GetId()))
}

// Deployment returns a deployment, or nil.
func (t *tables) Deployment(id string) *berthv1.Deployment {
	return deploymentsByID.in(t).get(&berthv1.Deployment{Id: id})
}

// DeploymentOf returns the deployment of a job version, or nil.
func (t *tables) DeploymentOf(namespace, job string, version uint64) *berthv1.Deployment {
	for d := range t.deploymentsFrom(namespace, job, version) {
		if d.GetJobVersion() == version {
			return d
		}
		break
	}
	return nil
}

// Deployments iterates over all deployments by ID, from start.
func (t *tables) Deployments(start string) iter.Seq[*berthv1.Deployment] {
	return deploymentsByID.in(t).from(&berthv1.Deployment{Id: start})
}

// DeploymentsByJob iterates over a job's deployments, oldest version first.
func (t *tables) DeploymentsByJob(namespace, job string) iter.Seq[*berthv1.Deployment] {
	return t.deploymentsFrom(namespace, job, 0)
}

func (t *tables) deploymentsFrom(namespace, job string, version uint64) iter.Seq[*berthv1.Deployment] {
	return from(deploymentsByJob.in(t), &berthv1.Deployment{Namespace: namespace, Job: job, JobVersion: version}, func(d *berthv1.Deployment) bool {
		return d.GetJob() == job && d.GetNamespace() == namespace
	})
}

// PutDeployment stores a deployment. Its job and version never change.
func (tx *Tx) PutDeployment(d *berthv1.Deployment) {
	before, replaced := deploymentsByID.in(tx.tables).set(d)
	deploymentsByJob.in(tx.tables).Set(d)
	tx.recordChange(change{
		table: TableDeployments, namespace: d.GetNamespace(), key: d.GetId(),
		job: d.GetJob(), after: d, before: orNil(before, replaced),
	})
}

// deleteDeployments deletes the deployment of a job version, or of all versions if version is 0.
func (tx *Tx) deleteDeployments(namespace, job string, version uint64) {
	for _, d := range slices.Collect(tx.DeploymentsByJob(namespace, job)) {
		if version != 0 && d.GetJobVersion() != version {
			continue
		}
		deploymentsByID.in(tx.tables).remove(d)
		deploymentsByJob.in(tx.tables).Delete(d)
		tx.recordChange(change{table: TableDeployments, namespace: namespace, key: d.GetId(), job: job, before: d})
	}
}
