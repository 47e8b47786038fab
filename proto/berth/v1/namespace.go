package berthv1

import "cmp"

// EffectiveQuota returns the namespace's quota, or else its default quota, or nil.
func (x *Namespace) EffectiveQuota() *Quota { return cmp.Or(x.GetQuota(), x.GetDefaultQuota()) }
