package simulator

import (
	"github.com/berthd/berth/internal/workload/queuepolicy"
)

func (s *simulation) overQuota(e *entry) bool {
	return s.fleet.Quotas().OverUse(e.Namespace, &e.class.shape.need) != ""
}

// quotaIsHeld reports whether the quota that a job needs is held for a job ahead of it.
func (s *simulation) quotaIsHeld(e *entry) bool {
	return s.quotaHold(e.account.namespace).Blocks(s.fleet.Quotas(), s.rank(e), &e.class.shape.need)
}

func (s *simulation) lacksQuota(e *entry) bool {
	return s.quotaHold(e.account.namespace).LacksQuota(s.fleet.Quotas(), s.rank(e), &e.class.shape.need)
}

// quotaHold returns the hold on a namespace's free quota, or nil.
func (s *simulation) quotaHold(ns *namespace) *queuepolicy.QuotaHold {
	if ns.holdVersion == s.version {
		return ns.hold
	}
	if ns.holdVersion, ns.hold = s.version, nil; !s.fleet.Quotas().Limited(ns.project.Name) {
		return nil
	}
	compare := func(a, b *entry) int { return s.policy.CompareForQuota(s.rank(a), s.rank(b)) }
	if e := s.first(ns.classes, compare, s.wantsQuota); e != nil {
		ns.hold = &queuepolicy.QuotaHold{Job: s.rank(e), Need: e.class.shape.need, Order: s.policy, IsHead: s.isHead(e)}
	}
	return ns.hold
}

// wantsQuota returns a class's first job if it fits in the quota once the namespace's batch jobs
// or its own victims have exited, or nil.
func (s *simulation) wantsQuota(c *class) *entry {
	e := c.find(s.admits)
	if e == nil || !s.feasible(e) || e.claim == nil && !queuepolicy.Attainable(s.fleet.Quotas(), e.Namespace, c.shape.need, c.account.namespace.transient) {
		return nil
	}
	return e
}
