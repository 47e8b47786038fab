package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	reservationsByName = newIndex(func(a, b *berthv1.Reservation) int { return cmp.Compare(a.GetName(), b.GetName()) })

	reservationSchema = &schema{
		table: TableReservations, topic: "reservation", scope: ScopeCluster,
		revised:  revisedItem((*tables).Reservation),
		snapshot: recordsOf("reservation", reservationsByName.all, (*Tx).PutReservation),
	}
)

// Reservation returns a reservation, or nil.
func (t *tables) Reservation(name string) *berthv1.Reservation {
	return reservationsByName.in(t).Get(&berthv1.Reservation{Name: name})
}

// Reservations iterates over all reservations by name.
func (t *tables) Reservations() iter.Seq[*berthv1.Reservation] {
	return from(reservationsByName.in(t), &berthv1.Reservation{}, nil)
}

// PutReservation stores a reservation.
func (tx *Tx) PutReservation(r *berthv1.Reservation) {
	before, replaced := reservationsByName.in(tx.tables).Set(r)
	tx.recordChange(change{table: TableReservations, key: r.GetName(), after: r, before: orNil(before, replaced)})
}

// DeleteReservation deletes a reservation.
func (tx *Tx) DeleteReservation(name string) {
	if before, ok := reservationsByName.in(tx.tables).Delete(&berthv1.Reservation{Name: name}); ok {
		tx.recordChange(change{table: TableReservations, key: name, before: before})
	}
}
