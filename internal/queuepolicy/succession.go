package queuepolicy

import "time"

// Collecting capacity for a gang is expensive: each node is idle until the last one is free. When a
// gang starts from a hold, the hold therefore passes to a successor, a waiting gang of the same
// size that waits for exactly that gang's allocations. No capacity is idle in the meantime, and
// several gangs share the cost of one collection.
//
// Successors may be out of order, so they keep the hold only for as long as the collection took.
// That at most doubles the time for which one head keeps other jobs from getting a hold.

// minCollection is the shortest collection that is worth a departure from the order.
const minCollection = time.Minute

// Turn is the period in which the hold belongs to a head and its successors.
type Turn struct {
	// Began is when the first head got the hold.
	Began time.Time
	// Ends is when successors lose the hold. It is zero until the first head has started.
	Ends time.Time
}

// Inherited reports whether the head is a successor.
func (t Turn) Inherited() bool { return !t.Ends.IsZero() }

// Expired reports whether the head is a successor whose time is up.
func (t Turn) Expired(now time.Time) bool { return t.Inherited() && !now.Before(t.Ends) }

// Pass returns the turn for the successor of a gang that starts now, and reports whether there may
// be one.
func (t Turn) Pass(now time.Time) (Turn, bool) {
	if collection := now.Sub(t.Began); !t.Inherited() && collection >= minCollection {
		t.Ends = now.Add(collection)
	}
	return t, now.Before(t.Ends)
}

// MaySucceed reports whether j may be the successor of a gang that has just started. It must have
// the same rank, and its namespace must not have a higher share.
func (p Policy) MaySucceed(j, started Job) bool {
	return compareRank(j, started) == 0 && (p.Share == nil || p.Share(j.Namespace) <= p.Share(started.Namespace))
}
