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

// Staged gangs are those that take several log entries, while not all of those have come.
// Nobody watches them.

// StagedGang gives what has come of a gang; nil: nothing.
func (t *tables) StagedGang(gang string) *berthv1.StagedGang {
	return get(gangsByName.in(t), &berthv1.StagedGang{Gang: gang})
}

// StagedGangs iterates over all of them by name.
func (t *tables) StagedGangs() iter.Seq[*berthv1.StagedGang] {
	return from(gangsByName.in(t), &berthv1.StagedGang{}, nil)
}

// PutStagedGang stores what has come of a gang.
func (tx *Tx) PutStagedGang(g *berthv1.StagedGang) { gangsByName.in(tx.tables).Set(g) }

// DeleteStagedGang forgets it.
func (tx *Tx) DeleteStagedGang(gang string) {
	gangsByName.in(tx.tables).Delete(&berthv1.StagedGang{Gang: gang})
}
