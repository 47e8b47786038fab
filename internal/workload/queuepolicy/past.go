package queuepolicy

import (
	"maps"
	"math"
	"time"

	"github.com/berthd/berth/scheduler"
)

// The range of a half-life. Ten of the longest fit in the history's retention of usage.
const (
	MinHalfLife = time.Minute
	MaxHalfLife = 30 * 24 * time.Hour
)

// negligible is the mean below which an account is deleted, in the units of Amount.
const negligible = 0.001

// Project identifies a namespace. One that is deleted and created again has another ID.
type Project struct{ Name, ID string }

// Amount is a quantity of the resources whose past use counts.
type Amount struct{ CPUMilli, MemoryMiB, GPUMilli float64 }

func (a Amount) plus(b Amount, factor float64) Amount {
	return Amount{a.CPUMilli + factor*b.CPUMilli, a.MemoryMiB + factor*b.MemoryMiB, a.GPUMilli + factor*b.GPUMilli}
}

// Share returns the largest ratio of the amount to capacity, at most 1. As in the history, a MIG
// instance counts as a GPU.
func (a Amount) Share(capacity scheduler.Use) (share float64) {
	consider := func(used float64, capacity uint64) {
		if capacity > 0 {
			share = max(share, used/float64(capacity))
		}
	}
	consider(a.CPUMilli, capacity.CPUMilli)
	consider(a.MemoryMiB, capacity.MemoryMiB)
	consider(a.GPUMilli, capacity.DevicesMilli["gpu"]+capacity.DevicesMilli["mig"])
	return min(share, 1)
}

// PastUse holds the exponentially weighted mean of the resources that projects and their users have
// held until Time. An amount that has always been held has that amount as its mean. A nil PastUse
// reads as empty.
type PastUse struct {
	HalfLife time.Duration
	Time     time.Time
	projects map[Project]*projectUse
}

type projectUse struct {
	total Amount
	users map[string]UserUse // by ID
}

// UserUse is a user's past use in a project.
type UserUse struct {
	Name string
	Mean Amount
}

// weight returns how much a moment counts, relative to p.Time.
func (p *PastUse) weight(t time.Time) float64 {
	return math.Exp2(-float64(max(0, p.Time.Sub(t))) / float64(p.HalfLife))
}

// Decayed returns a copy whose Time is now. The caller then charges the time in between.
func (p *PastUse) Decayed(now time.Time) *PastUse {
	next := &PastUse{HalfLife: p.HalfLife, Time: now, projects: make(map[Project]*projectUse, len(p.projects))}
	factor := next.weight(p.Time)
	for key, old := range p.projects {
		use := &projectUse{total: Amount{}.plus(old.total, factor), users: make(map[string]UserUse, len(old.users))}
		for id, u := range old.users {
			if u.Mean = (Amount{}).plus(u.Mean, factor); max(u.Mean.CPUMilli, u.Mean.MemoryMiB, u.Mean.GPUMilli) >= negligible {
				use.users[id] = u
			}
		}
		if len(use.users) > 0 {
			next.projects[key] = use
		}
	}
	return next
}

// Charge adds an amount that a user held in a period. The part of the period after p.Time is ignored.
func (p *PastUse) Charge(project Project, userID, userName string, held Amount, from, until time.Time) {
	use := p.projects[project]
	if use == nil {
		if p.projects == nil {
			p.projects = map[Project]*projectUse{}
		}
		use = &projectUse{users: map[string]UserUse{}}
		p.projects[project] = use
	}
	factor := max(0, p.weight(until)-p.weight(from))
	use.total = use.total.plus(held, factor)
	use.users[userID] = UserUse{userName, use.users[userID].Mean.plus(held, factor)}
}

func (p *PastUse) of(project Project) projectUse {
	if p == nil || p.projects[project] == nil {
		return projectUse{}
	}
	return *p.projects[project]
}

// Total returns the mean of a project.
func (p *PastUse) Total(project Project) Amount { return p.of(project).total }

// User returns the mean of one user in a project.
func (p *PastUse) User(project Project, id string) Amount { return p.of(project).users[id].Mean }

// Users returns the users of a project by ID.
func (p *PastUse) Users(project Project) map[string]UserUse { return maps.Clone(p.of(project).users) }

// Share returns the value that orders namespaces, or users with a weight of 1: the dominant share of
// the current use plus that of the past use, divided by weight. Past use changes slowly, so without
// the first term, the lowest account would get all capacity that is freed at the same time.
func Share(used scheduler.Use, past Amount, capacity scheduler.Use, weight uint32) float64 {
	share, _ := DominantShare(used, capacity, 1)
	return (share + past.Share(capacity)) / float64(max(weight, 1))
}
