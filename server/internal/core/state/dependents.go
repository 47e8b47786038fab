package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// dependency is one depends_on block of a job's latest version.
type dependency struct{ namespace, on, job string }

var jobsByDependency = newIndex(func(a, b dependency) int {
	return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.on, b.on), cmp.Compare(a.job, b.job))
})

// Dependents iterates over the names of the jobs that depend on a job.
func (t *tables) Dependents(namespace, name string) iter.Seq[string] {
	return func(yield func(string) bool) {
		jobsByDependency.in(t).Ascend(dependency{namespace: namespace, on: name})(func(d dependency) bool {
			return d.namespace == namespace && d.on == name && yield(d.job)
		})
	}
}

// indexDependencies replaces a job in the dependency index. Either job may be nil.
func (tx *Tx) indexDependencies(before, after *berthv1.Job) {
	for _, d := range before.GetDependsOn() {
		jobsByDependency.in(tx.tables).Delete(dependency{before.GetNamespace(), d.GetJob(), before.GetName()})
	}
	for _, d := range after.GetDependsOn() {
		jobsByDependency.in(tx.tables).Set(dependency{after.GetNamespace(), d.GetJob(), after.GetName()})
	}
}
