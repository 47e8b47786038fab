package state

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	jobsByName       = newIndex(compareJobs)
	olderJobVersions = newIndex(compareJobVersions)

	jobSchema = &schema{
		table: TableJobs, topic: "job", scope: ScopeJob, namespacedKey: true,
		revised:  revisedInNamespace((*tables).Job),
		snapshot: recordsOf("job", jobsByName.all, (*Tx).PutJob),
	}
	jobVersionSchema = &schema{snapshot: recordsOf("job_version", olderJobVersions.all, olderJobVersions.put)}
)

func compareJobs(a, b *berthv1.Job) int {
	return cmp.Or(strings.Compare(a.GetNamespace(), b.GetNamespace()), strings.Compare(a.GetName(), b.GetName()))
}

func compareJobVersions(a, b *berthv1.Job) int {
	return cmp.Or(compareJobs(a, b), cmp.Compare(a.GetVersion(), b.GetVersion()))
}

// jobProbes pools lookup keys, because a Job is too large to allocate for each lookup.
var jobProbes = sync.Pool{New: func() any { return &berthv1.Job{} }}

// Job returns the latest version of a job, or nil.
func (t *tables) Job(namespace, name string) *berthv1.Job {
	probe := jobProbes.Get().(*berthv1.Job)
	defer jobProbes.Put(probe)
	probe.Namespace, probe.Name = namespace, name
	return jobsByName.in(t).Get(probe)
}

// JobVersion returns a retained version of a job, or nil.
func (t *tables) JobVersion(namespace, name string, version uint64) *berthv1.Job {
	if job := t.Job(namespace, name); job != nil && job.GetVersion() == version {
		return job
	}
	return olderJobVersions.in(t).Get(&berthv1.Job{Namespace: namespace, Name: name, Version: version})
}

// JobVersions returns the retained versions of a job, newest first.
func (t *tables) JobVersions(namespace, name string) []*berthv1.Job {
	var versions []*berthv1.Job
	for job := range t.olderVersions(namespace, name) {
		versions = append(versions, job)
	}
	if job := t.Job(namespace, name); job != nil {
		versions = append(versions, job)
	}
	slices.Reverse(versions)
	return versions
}

// VersionRuns reports whether a job version has an allocation that is not terminal.
func (t *tables) VersionRuns(job *berthv1.Job) bool {
	for r := range t.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		if r.JobVersion() == job.GetVersion() && !r.Terminal() {
			return true
		}
	}
	return false
}

func (t *tables) olderVersions(namespace, name string) iter.Seq[*berthv1.Job] {
	return from(olderJobVersions.in(t), &berthv1.Job{Namespace: namespace, Name: name}, func(j *berthv1.Job) bool {
		return j.GetNamespace() == namespace && j.GetName() == name
	})
}

// Jobs iterates over the jobs of a namespace by name, from start. With an empty namespace, it
// iterates over all jobs and ignores start; use JobsFrom instead.
func (t *tables) Jobs(namespace, start string) iter.Seq[*berthv1.Job] {
	if namespace == "" {
		return t.JobsFrom("", "")
	}
	return from(jobsByName.in(t), &berthv1.Job{Namespace: namespace, Name: start}, func(j *berthv1.Job) bool {
		return j.GetNamespace() == namespace
	})
}

// JobsFrom iterates over all jobs by namespace and name, from the given position.
func (t *tables) JobsFrom(namespace, name string) iter.Seq[*berthv1.Job] {
	return from(jobsByName.in(t), &berthv1.Job{Namespace: namespace, Name: name}, nil)
}

// PutJob stores a job's latest version. If the version is new, the previous one is retained.
func (tx *Tx) PutJob(job *berthv1.Job) {
	before, replaced := jobsByName.in(tx.tables).Set(job)
	if replaced && before.GetVersion() != job.GetVersion() {
		olderJobVersions.in(tx.tables).Set(before)
	}
	tx.indexJob(before, job)
	tx.recordChange(change{table: TableJobs, namespace: job.GetNamespace(), key: job.GetName(), after: job, before: orNil(before, replaced)})
}

// SetStable marks a retained job version as successfully deployed.
func (tx *Tx) SetStable(namespace, name string, version uint64) {
	stored := tx.JobVersion(namespace, name, version)
	if stored == nil || stored.GetStable() {
		return
	}
	stable := proto.CloneOf(stored)
	stable.Stable = true
	if version != tx.Job(namespace, name).GetVersion() {
		olderJobVersions.in(tx.tables).Set(stable)
		return
	}
	stable.ModifyRevision = tx.revision
	tx.PutJob(stable)
}

// StableBelow returns the latest stable version of a job before the given one, or nil.
func (t *tables) StableBelow(namespace, name string, version uint64) *berthv1.Job {
	for _, job := range t.JobVersions(namespace, name) {
		if job.GetStable() && job.GetVersion() < version {
			return job
		}
	}
	return nil
}

// DeleteJob deletes a job with its versions, deployments and scaling events.
func (tx *Tx) DeleteJob(namespace, name string) {
	before, ok := jobsByName.in(tx.tables).Delete(&berthv1.Job{Namespace: namespace, Name: name})
	for _, v := range slices.Collect(tx.olderVersions(namespace, name)) {
		olderJobVersions.in(tx.tables).Delete(v)
	}
	tx.deleteDeployments(namespace, name, 0)
	tx.deleteScalingEvents(namespace, name)
	if ok {
		tx.indexJob(before, nil)
		tx.recordChange(change{table: TableJobs, namespace: namespace, key: name, before: before})
	}
}

// DeleteJobVersion deletes an old job version and its deployment.
func (tx *Tx) DeleteJobVersion(namespace, name string, version uint64) {
	olderJobVersions.in(tx.tables).Delete(&berthv1.Job{Namespace: namespace, Name: name, Version: version})
	tx.deleteDeployments(namespace, name, version)
}
