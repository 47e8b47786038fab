package simulator

import (
	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// usage is what a namespace or a user holds.
type usage struct {
	used scheduler.Use
	// share is valid for shareVersion.
	share        float64
	shareVersion uint64
}

type namespace struct {
	usage
	project queuepolicy.Project
	weight  uint32
	// transient is the part of used that is expected to exit.
	transient scheduler.Use
	users     map[string]*account
	classes   []*class
	// hold is valid for holdVersion, and may be nil.
	hold        *queuepolicy.QuotaHold
	holdVersion uint64
}

// account is a user within a namespace.
type account struct {
	usage
	namespace *namespace
	user      string
}

func (a *account) grant(use scheduler.Use, endless bool) {
	a.used.Add(use)
	if a.namespace.used.Add(use); !endless {
		a.namespace.transient.Add(use)
	}
}

func (a *account) release(use scheduler.Use, endless bool) {
	ns := a.namespace
	if a.used, ns.used = queuepolicy.Minus(a.used, use), queuepolicy.Minus(ns.used, use); !endless {
		ns.transient = queuepolicy.Minus(ns.transient, use)
	}
}

// shares holds what orders the queue.
type shares struct {
	policy     queuepolicy.Policy
	capacity   scheduler.Use
	past       *queuepolicy.PastUse // may be nil
	namespaces map[string]*namespace
	accounts   []*account
}

func (s *simulation) initShares() {
	s.capacity, s.past, s.namespaces = s.fleet.Capacity(), s.cfg.Past, map[string]*namespace{}
	s.setPolicy(s.cfg.FairShare, s.past != nil)
}

func (s *simulation) setPolicy(fairShare, pastUse bool) {
	s.policy = queuepolicy.Policy{PastUse: pastUse}
	if fairShare {
		s.policy.Share = func(name string) float64 {
			ns := s.namespaces[name]
			if ns.shareVersion != s.version {
				ns.shareVersion, ns.share = s.version, queuepolicy.Share(ns.used, s.weighedPast().Total(ns.project), s.capacity, ns.weight)
			}
			return ns.share
		}
	}
	if pastUse {
		s.policy.UserShare = func(name, user string) float64 {
			a := s.namespaces[name].users[user]
			if a.shareVersion != s.version {
				a.shareVersion, a.share = s.version, queuepolicy.Share(a.used, s.past.User(a.namespace.project, user), s.capacity, 1)
			}
			return a.share
		}
	}
}

// weighedPast returns the past use if the order weighs it, and otherwise nil.
func (s *simulation) weighedPast() *queuepolicy.PastUse {
	if !s.policy.PastUse {
		return nil
	}
	return s.past
}

func (s *simulation) namespaceOf(name string) *namespace {
	if s.namespaces[name] == nil {
		settings := s.cfg.Namespaces[name]
		s.namespaces[name] = &namespace{project: queuepolicy.Project{Name: name, ID: settings.ID}, weight: settings.Weight, users: map[string]*account{}}
	}
	return s.namespaces[name]
}

// accountOf returns a user's account. All users of a namespace have the same one if nothing
// depends on the user.
func (s *simulation) accountOf(name, user string) *account {
	ns := s.namespaceOf(name)
	if s.past == nil && s.cfg.Gate == nil {
		user = ""
	}
	if ns.users[user] == nil {
		ns.users[user] = &account{namespace: ns, user: user}
		s.accounts = append(s.accounts, ns.users[user])
	}
	return ns.users[user]
}

// chargePast adds the time until now to the past use.
func (s *simulation) chargePast() {
	if s.past == nil {
		return
	}
	s.steps += 2 * len(s.accounts)
	from := s.past.Time
	s.past = s.past.Decayed(s.now)
	for _, a := range s.accounts {
		if a.used.Allocs > 0 {
			held := queuepolicy.Amount{CPUMilli: float64(a.used.CPUMilli), MemoryMiB: float64(a.used.MemoryMiB), GPUMilli: float64(a.used.DevicesMilli["gpu"])}
			s.past.Charge(a.namespace.project, a.user, "", held, from, s.now)
		}
	}
}
