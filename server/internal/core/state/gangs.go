package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	gangsByName = newIndex(func(a, b *berthv1.StagedGang) int { return cmp.Compare(a.GetGang(), b.GetGang()) })

	gangSchema = &schema{snapshot: recordsOf("staged_gang", gangsByName.all, gangsByName.put)}
)

// A gang that spans several log entries is staged until all of them have arrived. Staged gangs
// cannot be watched.

// StagedGang returns the staged part of a gang, or nil.
func (t *tables) StagedGang(gang string) *berthv1.StagedGang {
	return gangsByName.in(t).Get(&berthv1.StagedGang{Gang: gang})
}

// StagedGangs iterates over all staged gangs by name.
func (t *tables) StagedGangs() iter.Seq[*berthv1.StagedGang] {
	return from(gangsByName.in(t), &berthv1.StagedGang{}, nil)
}

// PutStagedGang stores the staged part of a gang.
func (tx *Tx) PutStagedGang(g *berthv1.StagedGang) { gangsByName.in(tx.tables).Set(g) }

// DeleteStagedGang deletes a staged gang.
func (tx *Tx) DeleteStagedGang(gang string) {
	gangsByName.in(tx.tables).Delete(&berthv1.StagedGang{Gang: gang})
}
