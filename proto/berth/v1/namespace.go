package berthv1

import (
	"cmp"

	"google.golang.org/protobuf/proto"
)

// EffectiveQuota returns the namespace's quota, completed by its default quota, or nil if it has neither.
// Callers must not modify it.
func (x *Namespace) EffectiveQuota() *Quota {
	if x.GetQuota() == nil || x.GetDefaultQuota().GetSharePercent() == 0 {
		return cmp.Or(x.GetQuota(), x.GetDefaultQuota())
	}
	return x.GetQuota().Completed(x.GetDefaultQuota())
}

// Completed returns a quota with the amounts of x, and those of base that x omits. It returns nil if both are nil.
func (x *Quota) Completed(base *Quota) *Quota {
	if base == nil {
		return proto.CloneOf(x)
	}
	q := proto.CloneOf(base)
	proto.Merge(q, x)
	for kind, n := range base.GetDevicesMilli() {
		q.DevicesMilli[kind] = cmp.Or(q.GetDevicesMilli()[kind], n)
	}
	q.SharePercent = 0
	return q
}
