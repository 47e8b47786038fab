package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// quotaResource is a resource that a quota can limit.
type quotaResource struct {
	name       string // name in messages; for a device, its kind
	device     bool
	bestEffort bool // never borrowed
}

var (
	quotaCPU    = quotaResource{name: "CPU threads"}
	quotaMemory = quotaResource{name: "memory"}
	quotaDisk   = quotaResource{name: "disk"}
	quotaAllocs = quotaResource{name: "allocations"}

	quotaBestEffortCPU    = quotaResource{name: "best-effort CPU threads", bestEffort: true}
	quotaBestEffortMemory = quotaResource{name: "best-effort memory", bestEffort: true}
)

// field returns the field of u for a resource other than a device.
func (r quotaResource) field(u *Use) *uint64 {
	switch r {
	case quotaCPU:
		return &u.CPUMilli
	case quotaMemory:
		return &u.MemoryMiB
	case quotaDisk:
		return &u.DiskMiB
	case quotaBestEffortCPU:
		return &u.BestEffortMilli
	case quotaBestEffortMemory:
		return &u.BestEffortMiB
	}
	return &u.Allocs
}

func (r quotaResource) of(u *Use) uint64 {
	if r.device {
		return u.DevicesMilli[r.name]
	}
	return *r.field(u)
}

func (r quotaResource) add(u *Use, n uint64) {
	switch {
	case !r.device:
		*r.field(u) += n
	case n > 0:
		u.addDevice(r.name, n)
	}
}

func (r quotaResource) format(n uint64) string {
	switch r {
	case quotaMemory, quotaDisk, quotaBestEffortMemory:
		return bytesize.FormatExact(n)
	case quotaAllocs:
		return strconv.FormatUint(n, 10)
	}
	return strconv.FormatFloat(float64(n)/1000, 'f', -1, 64)
}

// account is the quota and usage of one namespace.
type account struct {
	quota Use // 0 means no limit
	// resources lists what the quota limits, in the order in which violations are reported.
	resources []quotaResource
	limited   bool
	borrows   bool
	isDefault bool // the whole quota comes from the limit max_share_percent
	used      Use
	nodes     map[string]*Use // usage by node, so that DropNode can subtract it
}

func (a *account) setQuota(q *berthv1.Quota) {
	a.quota = Use{CPUMilli: q.GetCpuMilli(), MemoryMiB: q.GetMemoryMib(), DiskMiB: q.GetDiskMib(), Allocs: q.GetAllocs(), DevicesMilli: q.GetDevicesMilli()}
	a.quota.BestEffortMilli, a.quota.BestEffortMiB = q.BestEffortLimits()
	all := []quotaResource{quotaCPU, quotaMemory, quotaDisk, quotaAllocs, quotaBestEffortCPU, quotaBestEffortMemory}
	for _, kind := range slices.Sorted(maps.Keys(q.GetDevicesMilli())) {
		all = append(all, quotaResource{name: kind, device: true})
	}
	a.resources = slices.DeleteFunc(all, func(r quotaResource) bool { return r.of(&a.quota) == 0 })
	a.limited, a.isDefault = len(a.resources) > 0, q.GetSharePercent() != 0
}

// shareOfNothing reports whether the account has the default quota of node pools without nodes.
// That quota is the smallest amount, because 0 would be unlimited.
func (a *account) shareOfNothing() bool { return a.isDefault && a.quota.CPUMilli == 1 }

func (a *account) mayBorrow(r quotaResource) bool { return a.borrows && !r.bestEffort }

// within reports whether the account's own quota covers an additional usage, without borrowing.
func (a *account) within(more *Use) bool {
	return !slices.ContainsFunc(a.resources, func(r quotaResource) bool {
		return r.of(more) > saturatingSub(r.of(&a.quota), r.of(&a.used))
	})
}

// limit returns how much of a resource the account may use now. For an account that may borrow,
// that is its own quota plus the unused part of all other accounts' combined quota.
func (l *Ledger) limit(a *account, r quotaResource) uint64 {
	if !a.mayBorrow(r) {
		return r.of(&a.quota)
	}
	var quota, used uint64
	for _, other := range l.accounts {
		if other != a && r.of(&other.quota) > 0 {
			quota, used = saturatingAdd(quota, r.of(&other.quota)), used+r.of(&other.used)
		}
	}
	return saturatingAdd(r.of(&a.quota), saturatingSub(quota, used))
}

// available returns how much more of a resource the account may use.
func (l *Ledger) available(a *account, r quotaResource) uint64 {
	return saturatingSub(l.limit(a, r), r.of(&a.used))
}

// limits returns a namespace's account and the resources that its quota limits, if any.
func (l *Ledger) limits(namespace string) (*account, []quotaResource) {
	if a := l.accounts[namespace]; a != nil {
		return a, a.resources
	}
	return nil, nil
}

// OverUse returns a message if an additional usage would exceed the namespace's quota, and ""
// otherwise.
func (l *Ledger) OverUse(namespace string, more *Use) string {
	a, resources := l.limits(namespace)
	for _, r := range resources {
		if r.of(more) <= l.available(a, r) {
			continue
		}
		if a.shareOfNothing() {
			return fmt.Sprintf("namespace %s: the default quota is empty, because the namespace's node pools have no nodes", namespace)
		}
		name := "quota"
		if a.isDefault {
			name = "default quota"
		}
		why := fmt.Sprintf("namespace %s: %s exceeded: %s of %s %s in use, %s more requested",
			namespace, name, r.format(r.of(&a.used)), r.format(r.of(&a.quota)), r.name, r.format(r.of(more)))
		if a.mayBorrow(r) {
			why += fmt.Sprintf(" (limit with borrowing: %s)", r.format(l.limit(a, r)))
		}
		return why
	}
	return ""
}

// instancesInQuota returns how many of the wanted instances fit in the quota. The argument each is
// the minimum usage of one instance. If some instances do not fit, it also returns the reason.
func (l *Ledger) instancesInQuota(namespace string, each *Use, wanted int) (int, string) {
	a, resources := l.limits(namespace)
	n := uint64(wanted)
	for _, r := range resources {
		if r.of(each) > 0 {
			n = min(n, l.available(a, r)/r.of(each))
		}
	}
	if n == uint64(wanted) {
		return wanted, ""
	}
	all := each.times(uint64(wanted))
	return int(n), l.OverUse(namespace, &all)
}

// shortfall returns how much the namespace must release before an additional usage fits in its
// quota.
func (l *Ledger) shortfall(namespace string, more *Use) (short Use) {
	a, resources := l.limits(namespace)
	for _, r := range resources {
		if r.of(more) > 0 {
			r.add(&short, saturatingSub(r.of(&a.used)+r.of(more), l.limit(a, r)))
		}
	}
	return short
}

// couldCover reports whether demand would fit in the namespace's quota if no quota were in use.
func (l *Ledger) couldCover(namespace string, demand *Use) bool {
	a, resources := l.limits(namespace)
	for _, r := range resources {
		var limit uint64
		for _, other := range l.accounts {
			if other == a || a.mayBorrow(r) {
				limit = saturatingAdd(limit, r.of(&other.quota))
			}
		}
		if r.of(demand) > limit {
			return false
		}
	}
	return true
}

// SetBorrowing sets whether a counted namespace may exceed its quota by using the idle quota of
// other namespaces.
func (l *Ledger) SetBorrowing(namespace string, borrows bool) {
	if a := l.accounts[namespace]; a != nil {
		a.borrows = borrows
	}
}

// Borrowed returns how much a namespace that may borrow uses beyond its own quota.
func (l *Ledger) Borrowed(namespace string) Use { return l.reclaimable(namespace, namespace) }

// isBorrowing reports whether a namespace currently uses borrowed quota.
func (l *Ledger) isBorrowing(namespace string) bool {
	a, resources := l.limits(namespace)
	return slices.ContainsFunc(resources, func(r quotaResource) bool { return a.mayBorrow(r) && r.of(&a.used) > r.of(&a.quota) })
}

// reclaimable returns how much the borrower's namespace uses beyond its quota. It includes only
// the resources for which the owner's namespace has a quota.
func (l *Ledger) reclaimable(owner, borrower string) (borrowed Use) {
	a, resources := l.limits(borrower)
	_, owned := l.limits(owner)
	for _, r := range resources {
		if a.mayBorrow(r) && slices.Contains(owned, r) {
			r.add(&borrowed, saturatingSub(r.of(&a.used), r.of(&a.quota)))
		}
	}
	return borrowed
}

func saturatingSub(a, b uint64) uint64 { return a - min(a, b) }

func saturatingAdd(a, b uint64) uint64 { return a + min(b, ^a) }
