package state

import (
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Allocations are stored as rows (see allocTable) and saved in blocks.
var allocSchema = &schema{
	table: TableAllocs, topic: "alloc", scope: ScopeJob, revised: revisedAllocs,
	snapshot: codec{
		field: recordOneof.Fields().ByNumber(allocRowsRecord),
		save: func(t *tables, yield func(protoreflect.Value) bool) bool {
			for block := range t.allocs.blocks() {
				if !yield(protoreflect.ValueOfBytes(block)) {
					return false
				}
			}
			return true
		},
		restore: func(tx *Tx, block protoreflect.Value) error { return tx.loadAllocs(block.Bytes()) },
	},
}

func revisedAllocs(t *tables, key string) (uint64, bool) {
	if nodeID, ok := strings.CutPrefix(key, nodePrefix); ok {
		if n, ok := t.allocs.nodeIDs.Lookup(&allocNode{id: nodeID}); ok {
			return n.revised.Load(), true
		}
		return 0, false
	}
	if namespace, name, isJob := strings.Cut(key, "/"); isJob {
		if j, ok := t.allocs.jobNames.Lookup(&allocJob{namespace: namespace, name: name}); ok {
			return j.revised.Load(), true
		}
		return 0, false
	}
	alloc := t.AllocRow(key)
	return alloc.ModifyRevision(), alloc.Exists()
}
