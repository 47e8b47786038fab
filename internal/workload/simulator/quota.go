package simulator

import (
	"github.com/berthd/berth/internal/workload/queuepolicy"
)

func (s *simulation) overQuota(e *entry) bool {
	return s.fleet.Quotas().OverUse(e.Namespace, &e.class.shape.need) != ""
}

// compareInNamespace orders the jobs of one namespace for its quota.
func (s *simulation) compareInNamespace(a, b *entry) int {
	x, y := s.rank(a), s.rank(b)
	x.Borrows, y.Borrows = false, false
	return s.policy.Compare(x, y)
}

// quotaIsHeld reports whether the quota that a job needs is held for a job ahead of it.
func (s *simulation) quotaIsHeld(e *entry) bool {
	ledger, ns := s.fleet.Quotas(), e.account.namespace
	if !ledger.Limited(e.Namespace) {
		return false
	}
	if ns.holderVersion != s.version {
		ns.holderVersion, ns.holder = s.version, s.first(ns.classes, s.compareInNamespace, s.wantsQuota)
	}
	h := ns.holder
	if h == nil || s.compareInNamespace(h, e) >= 0 {
		return false
	}
	contested := queuepolicy.Contested(h.class.shape.need, e.class.shape.need, s.head != nil && s.head.entry == h)
	return ledger.OverUse(e.Namespace, &contested) != ""
}

// wantsQuota returns a class's first job if it fits in the quota once the namespace's batch jobs
// have exited, or nil.
func (s *simulation) wantsQuota(c *class) *entry {
	e := s.firstAdmitted(c)
	if e == nil || !s.feasible(e) {
		return nil
	}
	if missing := queuepolicy.Minus(c.shape.need, c.account.namespace.transient); s.fleet.Quotas().OverUse(e.Namespace, &missing) != "" {
		return nil
	}
	return e
}
