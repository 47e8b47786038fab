package queue

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Account is a user within a namespace. The user's ID is empty for jobs without one.
type Account struct{ Namespace, User string }

// Users sums up the grants of each account. A nil Users counts nothing.
type Users struct {
	jobs     map[Key]*Holding
	accounts map[Account]*Holding
}

// Holding is the resources that are charged to a user.
type Holding struct {
	User *berthv1.Author
	Use  scheduler.Use
}

// NewUsers returns an empty Users.
func NewUsers() *Users { return &Users{jobs: map[Key]*Holding{}, accounts: map[Account]*Holding{}} }

// Grant adds a grant of a job, and charges the job to user.
func (u *Users) Grant(job Key, user *berthv1.Author, grant *berthv1.Assignment) {
	if u != nil {
		u.Recharge(job, user)
		use := scheduler.UseOf(grant)
		add(u.jobs, job, user, use)
		add(u.accounts, Account{job.Namespace, user.GetId()}, user, use)
	}
}

// Release reverts Grant.
func (u *Users) Release(job Key, grant *berthv1.Assignment) {
	if u != nil && u.jobs[job] != nil {
		use := scheduler.UseOf(grant)
		subtract(u.accounts, Account{job.Namespace, u.jobs[job].User.GetId()}, use)
		subtract(u.jobs, job, use)
	}
}

// Recharge moves the grants of a job to a user.
func (u *Users) Recharge(job Key, user *berthv1.Author) {
	if u == nil {
		return
	}
	if h := u.jobs[job]; h != nil && h.User.GetId() != user.GetId() {
		subtract(u.accounts, Account{job.Namespace, h.User.GetId()}, h.Use)
		add(u.accounts, Account{job.Namespace, user.GetId()}, user, h.Use)
		h.User = user
	}
}

// Held returns the grants of an account. The caller must not modify them.
func (u *Users) Held(a Account) scheduler.Use {
	if u == nil || u.accounts[a] == nil {
		return scheduler.Use{}
	}
	return u.accounts[a].Use
}

// All yields the accounts that have a grant, in no particular order.
func (u *Users) All(yield func(Account, *Holding) bool) {
	if u == nil {
		return
	}
	for a, h := range u.accounts {
		if !yield(a, h) {
			return
		}
	}
}

func add[K comparable](all map[K]*Holding, key K, user *berthv1.Author, use scheduler.Use) {
	if all[key] == nil {
		all[key] = &Holding{User: user}
	}
	all[key].Use.Add(use)
}

func subtract[K comparable](all map[K]*Holding, key K, use scheduler.Use) {
	if h := all[key]; h != nil {
		if h.Use = Minus(h.Use, use); h.Use.Allocs == 0 {
			delete(all, key)
		}
	}
}
