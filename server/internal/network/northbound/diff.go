package northbound

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/ovn-kubernetes/libovsdb/model"
	"github.com/ovn-kubernetes/libovsdb/ovsdb"
)

// membership is one kind of change to a member column.
type membership struct {
	table, uuid, column string
	mutator             ovsdb.Mutator
}

// transaction collects the operations that make the database match some projections.
type transaction struct {
	db      *database
	desired map[string]bool
	ops     []ovsdb.Operation
	members map[membership][]any
	deletes []ovsdb.Operation
}

// diff returns the operations for some owners. It includes every other owner whose missing row they
// need, so a port never appears without its security groups.
func (db *database) diff(owners []owner, project func(owner) (*projection, error)) ([]ovsdb.Operation, error) {
	t := &transaction{db: db, desired: map[string]bool{}, members: map[membership][]any{}}
	queue, done := slices.Clone(owners), map[owner]bool{}
	var missing []ref
	for i := 0; i < len(queue); i++ {
		o := queue[i]
		if done[o] {
			continue
		}
		done[o] = true
		p, err := project(o)
		if err != nil {
			return nil, err
		}
		for _, r := range p.rows {
			if err := t.write(r); err != nil {
				return nil, err
			}
			for _, needed := range slices.Concat(r.parents, r.uses) {
				if !db.cache.Table(needed.table).HasRow(needed.uuid) {
					queue, missing = append(queue, needed.owner), append(missing, needed)
				}
			}
		}
	}
	for _, needed := range missing {
		if !t.desired[needed.uuid] {
			return nil, fmt.Errorf("%s has no row in %s", needed.owner, needed.table)
		}
	}
	for o := range done {
		for id, table := range db.index.rowsOf(o) {
			if !t.desired[id] && db.cache.Table(table).HasRow(id) {
				t.delete(table, id)
			}
		}
	}
	for m, ids := range t.members {
		t.ops = append(t.ops, ovsdb.Operation{
			Op: ovsdb.OperationMutate, Table: m.table, Where: whereUUID(m.uuid),
			Mutations: []ovsdb.Mutation{{Column: m.column, Mutator: m.mutator, Value: ovsdb.OvsSet{GoSet: ids}}},
		})
	}
	return append(t.ops, t.deletes...), nil
}

// write inserts or updates a row, and corrects its parents. Foreign parents keep it.
func (t *transaction) write(r *row) error {
	if t.desired[r.uuid] {
		return nil
	}
	t.desired[r.uuid] = true
	op := ovsdb.Operation{Op: ovsdb.OperationUpdate, Table: r.table, Where: whereUUID(r.uuid), Row: ovsdb.Row{}}
	actual, parents := t.db.cache.Table(r.table).Row(r.uuid), t.db.index.parentsOf(r.uuid)
	if actual == nil {
		op.Op, op.Where, op.UUID = ovsdb.OperationInsert, nil, r.uuid
		actual, parents = tables[r.table].model, nil
	}
	for _, c := range changedColumns(actual, r.model) {
		value, err := ovsdb.NativeToOvs(t.db.schema.Table(r.table).Column(c.name), c.of(r.model).Interface())
		if err != nil {
			return fmt.Errorf("encoding %s.%s: %w", r.table, c.name, err)
		}
		op.Row[c.name] = value
	}
	if len(op.Row) > 0 {
		t.ops = append(t.ops, op)
	}
	for _, parent := range r.parents {
		if _, ok := parents[parent.uuid]; !ok || !t.db.cache.Table(parent.table).HasRow(parent.uuid) {
			t.mutate(parent, ovsdb.MutateOperationInsert, r.table, r.uuid)
		}
		delete(parents, parent.uuid)
	}
	for _, parent := range parents {
		if parent.owner != (owner{}) {
			t.mutate(parent, ovsdb.MutateOperationDelete, r.table, r.uuid)
		}
	}
	return nil
}

func (t *transaction) delete(table, id string) {
	for _, parent := range t.db.index.parentsOf(id) {
		t.mutate(parent, ovsdb.MutateOperationDelete, table, id)
	}
	// The database collects the rows that need a parent. That cannot fail if the index is stale.
	if tables[table].memberOf == "" || table == tableLoadBalancer {
		t.deletes = append(t.deletes, ovsdb.Operation{Op: ovsdb.OperationDelete, Table: table, Where: whereUUID(id)})
	}
}

func (t *transaction) mutate(parent ref, mutator ovsdb.Mutator, table, id string) {
	m := membership{parent.table, parent.uuid, tables[table].memberOf, mutator}
	t.members[m] = append(t.members[m], ovsdb.UUID{GoUUID: id})
}

func whereUUID(id string) []ovsdb.Condition {
	return []ovsdb.Condition{ovsdb.NewCondition("_uuid", ovsdb.ConditionEqual, ovsdb.UUID{GoUUID: id})}
}

// changedColumns returns the columns, other than member columns, in which two rows differ.
func changedColumns(a, b model.Model) (changed []column) {
	for _, c := range columnsOf[reflect.TypeOf(a)] {
		if !c.member && !sameValue(c.of(a), c.of(b)) {
			changed = append(changed, c)
		}
	}
	return changed
}

func sameValue(a, b reflect.Value) bool {
	switch {
	case a.Kind() == reflect.Slice:
		return slices.Equal(slices.Sorted(slices.Values(a.Interface().([]string))), slices.Sorted(slices.Values(b.Interface().([]string))))
	case a.Kind() == reflect.Map && a.Len()+b.Len() == 0:
		return true
	}
	return reflect.DeepEqual(a.Interface(), b.Interface())
}
