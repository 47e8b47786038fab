package recorder

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOvercommittedMemoryIsCharged(t *testing.T) {
	grant := &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{OvercommittedMib: 256, Cells: []*berthv1.CellGrant{{MemoryMib: 512}}}}}
	if got := new(ledger).amountOf(grant).memoryMiB; got != 768 {
		t.Errorf("the ledger charges %d MiB, want 768", got)
	}
}
