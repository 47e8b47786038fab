package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	namespacesByName = newIndex(func(a, b *berthv1.Namespace) int { return cmp.Compare(a.GetName(), b.GetName()) })

	namespaceSchema = &schema{
		table: TableNamespaces, topic: "namespace", scope: ScopeCluster,
		revised:  revisedItem((*tables).Namespace),
		snapshot: recordsOf("namespace", namespacesByName.all, (*Tx).PutNamespace),
	}
	configSchema = &schema{
		table: TableConfig, topic: "config",
		snapshot: recordsOf("scheduler_config", func(t *tables) iter.Seq[*berthv1.SchedulerConfig] {
			return func(yield func(*berthv1.SchedulerConfig) bool) { yield(t.config) }
		}, (*Tx).PutSchedulerConfig),
	}
)

// Namespace returns a namespace, or nil.
func (t *tables) Namespace(name string) *berthv1.Namespace {
	return namespacesByName.in(t).Get(&berthv1.Namespace{Name: name})
}

// NamespaceID returns the permanent ID of a namespace. It is empty for "default", for a namespace
// that was created before feature level 4, and for one that does not exist.
func (t *tables) NamespaceID(name string) string { return t.Namespace(name).GetId() }

// Namespaces iterates over all namespaces by name.
func (t *tables) Namespaces() iter.Seq[*berthv1.Namespace] {
	return from(namespacesByName.in(t), &berthv1.Namespace{}, nil)
}

// PutNamespace stores a namespace.
func (tx *Tx) PutNamespace(ns *berthv1.Namespace) {
	before, replaced := namespacesByName.in(tx.tables).Set(ns)
	tx.indexMembers(before, ns)
	tx.recordChange(change{table: TableNamespaces, key: ns.GetName(), after: ns, before: orNil(before, replaced)})
}

// DeleteNamespace deletes a namespace.
func (tx *Tx) DeleteNamespace(name string) {
	if before, ok := namespacesByName.in(tx.tables).Delete(&berthv1.Namespace{Name: name}); ok {
		tx.indexMembers(before, nil)
		tx.recordChange(change{table: TableNamespaces, key: name, before: before})
	}
}

// SchedulerConfig returns the scheduler configuration. It is never nil.
func (t *tables) SchedulerConfig() *berthv1.SchedulerConfig { return t.config }

// PutSchedulerConfig stores the scheduler configuration.
func (tx *Tx) PutSchedulerConfig(config *berthv1.SchedulerConfig) {
	before := tx.config
	tx.tables.config = config
	tx.recordChange(change{table: TableConfig, key: "scheduler", after: config, before: before})
}

// SetClusterID sets the cluster's ID. It is called once.
func (tx *Tx) SetClusterID(id string) { tx.tables.clusterID = id }
