// Package scheduler places instances on nodes, down to the exact cores, memory, devices and ports.
// It is pure: it does no I/O and uses no clock, log or randomness.
//
// A Fleet mirrors the nodes and their allocations, and identifies each node by an index, its slot.
// Compile prepares a job's group, and Place and PlaceGang place its instances. For a job that does
// not fit, a Trial finds victims to preempt, and Fleet.HoldCapacity reserves capacity as it is
// freed. A Ledger enforces quotas. The FSM uses the same conversions and Ledger, so the FSM and
// the scheduler account for grants identically.
//
// This package ranks nodes (score.go, search.go) and applies the constraints between instances.
// The self-contained algorithms are in internal packages:
//
//	fit        the exact grant of one instance on one node
//	index      the first node in rank order that may fit
//	gpu        the GPU capacity that a placement strands
//	victim     the cheapest set of allocations to preempt
//	explain    why an instance does not fit
//	rebalance  moves that free nodes, relieve them or let waiting jobs fit
package scheduler
