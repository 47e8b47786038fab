package people

import (
	"slices"

	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func sortedIDs(ids []uint32) []uint32 { return slices.Compact(slices.Sorted(slices.Values(ids))) }

// setUnix sets the identity that an administrator has chosen.
func (a *account) setUnix(view *state.View, id *berthv1.UnixIdentity) error {
	switch {
	case a.GetUnix().GetFromDirectory():
		return a.errExternal("unix")
	case id.GetUid() == 0 && id.GetGid() == 0:
		a.Unix = nil
		return nil
	}
	if err := unixuser.CheckIdentity("unix", id); err != nil {
		return err
	}
	if id.GetUid() == nobodyID {
		return problem.New(problem.Invalid, "unix", "the uid %d is that of all ordinary exec tasks", nobodyID).WithRemedy("choose another")
	}
	if other := a.uidHolder(view, id.GetUid()); other != nil {
		return problem.New(problem.Exists, "unix", "user %q has the uid %d", other.GetName(), id.GetUid()).WithRemedy("choose another")
	}
	a.Unix = &berthv1.UnixIdentity{Uid: id.GetUid(), Gid: id.GetGid(), Groups: sortedIDs(id.GetGroups()), Home: id.GetHome()}
	return nil
}

// uidHolder returns another user who has a uid, or nil.
func (a *account) uidHolder(view *state.View, uid uint32) *berthv1.User {
	for other := range view.Users("") {
		if other.GetUnix().GetUid() == uid && other.GetId() != a.GetId() {
			return other
		}
	}
	return nil
}

// The IDs that distributions reserve.
const (
	firstOrdinaryID = 1000
	usersGID        = 100
	// nobodyID is the user and the group of ordinary exec tasks.
	nobodyID = 65534
)

func ordinaryID(id uint32) bool { return unixuser.IsID(id) && id >= firstOrdinaryID && id != nobodyID }

func ordinaryGID(id uint32) bool { return ordinaryID(id) || id == usersGID }

// followUnix copies the identity that a directory or a provider reports, which may be nil. Only an administrator can
// assign a system's IDs, such as the group shadow, and two users never have the same uid.
func (a *account) followUnix(view *state.View, id *berthv1.UnixIdentity) {
	if !ordinaryID(id.GetUid()) || !ordinaryGID(id.GetGid()) || a.GetUnix().GetUid() != id.GetUid() && a.uidHolder(view, id.GetUid()) != nil {
		if a.GetUnix().GetFromDirectory() {
			a.Unix = nil
		}
		return
	}
	groups := slices.DeleteFunc(sortedIDs(id.GetGroups()), func(gid uint32) bool { return !ordinaryGID(gid) })
	a.Unix = &berthv1.UnixIdentity{Uid: id.GetUid(), Gid: id.GetGid(), Groups: groups[:min(len(groups), unixuser.MaxGroups)], FromDirectory: true}
	if unixuser.IsPath(id.GetHome()) {
		a.Unix.Home = id.GetHome()
	}
}
