package state

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A table that is missing from registry would silently be left out of snapshots.
func TestRegistryIsComplete(t *testing.T) {
	for table, s := range schemaByTable {
		if s == nil {
			t.Fatalf("table %d has no schema in registry", table)
		}
	}
	for i := range recordOneof.Fields().Len() {
		field := recordOneof.Fields().Get(i)
		if name := field.Name(); schemaByRecord[field] == nil && name != "header" && name != "end" && name != "alloc" {
			t.Errorf("no schema in registry restores the snapshot record %s", name)
		}
	}
	items := (&berthv1.Event{}).ProtoReflect().Descriptor().Oneofs().ByName("item").Fields()
	if items.Len() != len(EventTables()) {
		t.Errorf("Event.item has %d fields for the topics %v", items.Len(), EventTables())
	}
}
