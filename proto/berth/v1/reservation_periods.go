package berthv1

import "time"

// Periods returns the known times in which a reservation is active, in order. The only period of a
// reservation without a schedule may lack a start or an end.
func (x *Reservation) Periods() []*ReservationPeriod {
	if x.GetSchedule() != nil {
		return x.GetUpcoming().GetPeriods()
	}
	return []*ReservationPeriod{{StartTime: x.GetStartTime(), EndTime: x.GetEndTime()}}
}

// PeriodAt returns the period that contains t, or else the next known one, or nil.
func (x *Reservation) PeriodAt(t time.Time) *ReservationPeriod {
	for _, p := range x.Periods() {
		if !p.EndedBy(t) {
			return p
		}
	}
	return nil
}

// EndedBy reports whether the period ends at or before t.
func (x *ReservationPeriod) EndedBy(t time.Time) bool {
	return x.GetEndTime() != nil && !t.Before(x.GetEndTime().AsTime())
}

// Contains reports whether t is within the period.
func (x *ReservationPeriod) Contains(t time.Time) bool {
	return !x.EndedBy(t) && (x.GetStartTime() == nil || !t.Before(x.GetStartTime().AsTime()))
}

// FirstOverlap returns the first time that is in both of two ascending lists of periods.
func FirstOverlap(a, b []*ReservationPeriod) (at time.Time, overlap bool) {
	for len(a) > 0 && len(b) > 0 {
		x, y := a[0].GetStartTime(), b[0].GetStartTime()
		switch {
		case y != nil && a[0].EndedBy(y.AsTime()):
			a = a[1:]
		case x != nil && b[0].EndedBy(x.AsTime()):
			b = b[1:]
		case x.AsTime().After(y.AsTime()):
			return x.AsTime(), true
		default:
			return y.AsTime(), true
		}
	}
	return time.Time{}, false
}
